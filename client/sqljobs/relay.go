package sqljobs

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
	"github.com/carillon-scheduler/carillon/internal/base/stopping"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Defaults of [RelayConfig].
const (
	DefaultPollInterval = 100 * time.Millisecond
	DefaultClaimTimeout = time.Minute
)

const (
	// sendWindow is how long after its first try a row may create a job. Receipts last for at least an hour longer.
	sendWindow = 23 * time.Hour
	// minPollInterval lets rows accumulate after a batch that was not full.
	minPollInterval = 5 * time.Millisecond
	// The pause after a failure doubles from minFailurePause to maxFailurePause.
	minFailurePause = 100 * time.Millisecond
	maxFailurePause = 5 * time.Second
	// stepTimeout limits a probe, a sweep, and each use of the database for a batch.
	stepTimeout = 30 * time.Second
	// stopGrace is how long a stopping relay waits for the server, and then for the database.
	stopGrace = 3 * time.Second
	// sweepInterval is the time between two searches for sequences that nobody has woken.
	sweepInterval = 10 * time.Second
	// backlogBatches are relayed at once during a backlog. The last is reserved for retries, which new rows would otherwise starve.
	backlogBatches = 4
)

// RelayConfig configures a [Relay]. The zero value selects the defaults.
type RelayConfig struct {
	// PollInterval is the time between two queries of an idle outbox. A busy one is read more often.
	PollInterval time.Duration
	// ClaimTimeout is how long the rows of a relay that has died wait for another. It must be at least a second. A call to the
	// server may take half of it.
	ClaimTimeout time.Duration
	// Logger receives failures and parked rows. The default is [slog.Default].
	Logger *slog.Logger
}

// Relay creates one job for each committed row of an outbox. Any number of relays may share an outbox, but they must all send to
// the same cluster. A relay repeats three steps:
//
//  1. It claims due rows, gives each an idempotency key and a deadline 23 hours ahead if it has none, and commits.
//  2. It sends them in one batch.
//  3. It deletes the accepted rows, parks those that can never be accepted, and postpones the rest.
//
// If it dies in between, another sends the same keys, and the server returns the receipts that it has kept. Receipts may expire
// after 24 hours, so past the deadline the server creates nothing. A row that is refused for this reason is parked as [Ambiguous].
type Relay struct {
	table   table
	client  *client.Client
	config  RelayConfig
	relayed prometheus.Counter
	// encoding is read when Run starts.
	encoding atomic.Pointer[encoding]
	// problem holds the result of Err.
	problem atomic.Pointer[error]
}

// NewRelay returns a relay from the outbox in db to the cluster of c. The caller closes both after [Relay.Run] has returned.
// The relay uses up to four connections.
func (j *Jobs) NewRelay(db *sql.DB, c *client.Client, config RelayConfig) *Relay {
	config.PollInterval = cmp.Or(config.PollInterval, DefaultPollInterval)
	config.ClaimTimeout = cmp.Or(config.ClaimTimeout, DefaultClaimTimeout)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	return &Relay{table: table{db, j.sql}, client: c, config: config, relayed: newRelayedCounter()}
}

// Run relays rows until ctx is cancelled. It then finishes its current batches and returns nil.
//
// It fails at the start if it cannot read the outbox, or if its credentials are refused.
// It waits for a server that is unavailable or too old and a database that is read-only, and logs and outlasts every later failure.
func (r *Relay) Run(ctx context.Context) error {
	if err := r.start(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	var swept time.Time
	idlePause, hasBacklog := minPollInterval, false
	for ctx.Err() == nil {
		if time.Since(swept) >= sweepInterval {
			r.persist(ctx, "cannot read the outbox", r.table.sweepSequences)
			swept = time.Now()
		}
		var hadRows bool
		switch hadRows, hasBacklog = r.relayRound(ctx, hasBacklog); {
		case !hadRows:
			sleep(ctx, min(idlePause, r.config.PollInterval))
			idlePause = min(2*idlePause, r.config.PollInterval)
		case !hasBacklog:
			idlePause = minPollInterval
			sleep(ctx, minPollInterval)
		}
	}
	return nil
}

// Err returns the failure of the step that the relay is repeating, or nil. It does not block, and may be called during [Relay.Run].
func (r *Relay) Err() error {
	if problem := r.problem.Load(); problem != nil {
		return *problem
	}
	return nil
}

// relayRound relays one batch or, during a backlog, several at once. It reports whether any had rows, and whether any was full.
func (r *Relay) relayRound(ctx context.Context, hasBacklog bool) (hadRows, wasFull bool) {
	claims := make([]*claim, 1)
	if hasBacklog {
		claims = make([]*claim, backlogBatches)
	}
	var batches sync.WaitGroup
	for i := range claims {
		batches.Go(func() {
			if err := panics.Catch(r.config.Logger, func() error {
				claims[i] = r.relayBatch(ctx, i == backlogBatches-1)
				return nil
			}); err != nil { // the claim expires
				r.problem.Store(&err)
				sleep(ctx, maxFailurePause)
			}
		})
	}
	batches.Wait()
	for _, c := range claims {
		hadRows, wasFull = hadRows || c != nil, wasFull || c != nil && c.isFull
	}
	return hadRows, wasFull
}

// start checks the configuration, the database and the server.
func (r *Relay) start(ctx context.Context) (err error) {
	switch {
	case r.config.PollInterval < 0:
		return fmt.Errorf("the poll interval must be positive, is %s", r.config.PollInterval)
	case r.config.ClaimTimeout < time.Second:
		return fmt.Errorf("the claim timeout must be at least 1s, is %s", r.config.ClaimTimeout)
	}
	if err := r.awaitDatabase(ctx); err != nil {
		return err
	}
	r.persist(ctx, "waiting for the server", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, maxFailurePause) // so that a wrong address is reported soon
		defer cancel()
		err = probe(ctx, r.client, "", "")
		if !errors.Is(err, client.ErrUnauthenticated) && !errors.Is(err, client.ErrPermissionDenied) && !errors.Is(err, client.ErrTLS) {
			return err
		}
		return nil
	})
	if err == nil && ctx.Err() == nil {
		r.config.Logger.Info("relaying the outbox")
	}
	return err
}

// awaitDatabase waits while the database is a standby or is starting, and then checks it.
func (r *Relay) awaitDatabase(ctx context.Context) (err error) {
	r.persist(ctx, "waiting for the database", func(ctx context.Context) error {
		const cannotConnectNow = "57P03"
		if err = r.table.queryPrimary(ctx, "1", new(int)); errors.Is(err, errReadOnly) || sqlState(err) == cannotConnectNow {
			return err
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("connect to the database: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	e, err := r.table.readEncoding(ctx)
	r.encoding.Store(&e)
	return cmp.Or(r.table.check(ctx), err)
}

// relayBatch claims, sends and settles one batch. It returns nil if no row was due or ctx has ended. After an outage, it returns only
// when the server takes creates again, so that the rows that have not been sent stay without a deadline.
func (r *Relay) relayBatch(ctx context.Context, onlyRetries bool) *claim {
	var c *claim
	r.persist(ctx, "cannot claim rows", func(ctx context.Context) (err error) {
		c, err = r.claim(ctx, onlyRetries)
		return err
	})
	if c == nil {
		return nil
	}
	sendCtx, stopSending := withGrace(ctx, r.config.ClaimTimeout/2)
	defer stopSending()
	if !r.persist(sendCtx, "cannot decode rows", func(ctx context.Context) error { return r.table.decodeClaim(ctx, c) }) {
		return c // the claim expires
	}
	failure := send(sendCtx, r.client, c.rows)
	r.settle(ctx, c)
	if failure != nil && ctx.Err() == nil {
		r.config.Logger.Warn("the server does not take jobs; pausing", "error", failure.error)
		sleep(ctx, minFailurePause)
		if r.persist(ctx, "waiting for the server", func(ctx context.Context) error { return probe(ctx, r.client, failure.tenant, failure.queue) }) {
			r.config.Logger.Info("the server takes jobs again")
		}
	}
	return c
}

// claim returns nil if no row is due.
func (r *Relay) claim(ctx context.Context, onlyRetries bool) (*claim, error) {
	if isDue, err := r.table.hasDueRows(ctx); !isDue || err != nil {
		return nil, err
	}
	clock, err := r.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return nil, fmt.Errorf("read the server's clock: %w", err)
	}
	ctx, cancel := withGrace(ctx, stepTimeout) // a commit that is interrupted could leave the rows claimed
	defer cancel()
	c, err := r.table.claim(ctx, claimOptions{r.config.ClaimTimeout, clock.GetTime().AsTime().Add(sendWindow), onlyRetries, *r.encoding.Load()})
	if err != nil || len(c.rows)+len(c.sequences) == 0 {
		return nil, err
	}
	return c, nil
}

// settle stores the outcomes of a claim. If it is stopped before it succeeds, the claim expires and the rows are sent again.
func (r *Relay) settle(ctx context.Context, c *claim) {
	ctx, cancel := withGrace(ctx, r.config.ClaimTimeout)
	defer cancel()
	isSettled := len(c.rows) == 0 || r.persist(ctx, "cannot record the outcome of a batch", func(ctx context.Context) error {
		relayed, err := r.table.settle(ctx, c)
		if err == nil {
			r.relayed.Add(float64(relayed))
		}
		return err
	})
	if isSettled {
		r.logFailures(c)
		r.persist(ctx, "cannot advance sequences", func(ctx context.Context) error { return r.table.wakeSequences(ctx, c.sequences) })
	}
}

// logFailures logs each parked row, and one line for the postponed ones.
func (r *Relay) logFailures(c *claim) {
	postponed, reason := 0, ""
	for _, row := range c.rows {
		switch o := row.outcome; o.state {
		case Parked, Ambiguous:
			r.config.Logger.Error("parked a row", "id", row.id, "state", string(o.state), "reason", o.reason)
		case Pending:
			postponed, reason = postponed+1, o.reason
		}
	}
	if postponed > 0 {
		r.config.Logger.Warn("postponed rows", "count", postponed, "reason", reason)
	}
}

// persist repeats a step until it succeeds, and logs its failures. It reports false if ctx ended first.
func (r *Relay) persist(ctx context.Context, message string, step func(context.Context) error) bool {
	for pause := minFailurePause; ctx.Err() == nil; pause = min(2*pause, maxFailurePause) {
		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := step(stepCtx)
		cancel()
		if err == nil {
			r.problem.Store(nil)
			return true
		}
		if ctx.Err() == nil {
			r.problem.Store(new(fmt.Errorf("%s: %w", message, err)))
			r.config.Logger.Warn(message, "error", err)
		}
		sleep(ctx, pause)
	}
	return false
}

// withGrace returns a context that ends after timeout, or stopGrace after parent.
func withGrace(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	extended, stop := stopping.WithGrace(parent, stopGrace)
	ctx, cancel := context.WithTimeout(extended, timeout)
	return ctx, func() {
		stop()
		cancel()
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
