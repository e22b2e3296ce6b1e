package expand

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Rows reads a shard's committed rows, for use by one goroutine. After an I/O error, reads find nothing and Err returns
// the error.
type Rows interface {
	rows.Reader
	Err() error
}

// Host is what the expander needs of the node it runs in.
type Host interface {
	// Propose submits a command to the shard's log and must not block. done is called exactly once: on the replica loop's
	// goroutine, or on the caller's if the command is rejected immediately.
	Propose(shard uint32, cmd *storagev1.Command, done func(result.Result, error))
	// Rows returns a reader of the shard's committed rows. It must reflect every entry that was reported to Applied.
	Rows(shard uint32) Rows
	// Now returns the disciplined clock in Unix milliseconds. It determines which occurrences were missed.
	Now() int64
	// MayFire returns false while the clock guard has suspended firing. Nothing is expanded then, because it is unknown
	// which occurrences were missed.
	MayFire() bool
}

// Config configures an Expander.
type Config struct {
	Evaluator Evaluator
	// Pace is the minimum time between two batches of a shard. Even if it is 0, only one batch is in flight at a time.
	Pace time.Duration
	// Settled, if set, is called when Idle may have become true. It runs on Run's goroutine with no lock held.
	Settled func()
	// Failed, if set, receives the errors of jobs that cannot be read or evaluated. They are tried again later.
	Failed func(shard uint32, err error)
	Logger *slog.Logger
}

// Expander expands the cron jobs of the shards that one node leads. Its methods are safe for concurrent use.
type Expander struct {
	cfg   Config
	host  Host
	log   *slog.Logger
	began time.Time
	wake  chan struct{}

	// Only Run uses these: the number of rounds, their total duration, and the counters shared by all queues.
	rounds uint64
	busy   time.Duration
	counts Counters

	mu sync.Mutex
	// These are guarded by mu. shards holds the shards that this node leads, and stats is what Stats returns. working is
	// set while a round has emptied the inboxes and has not yet updated stats.
	shards  map[uint32]*ledShard
	stats   Stats
	working bool
}

// ledShard is the state for one term of leadership of a shard. Only Run uses queue and zones.
type ledShard struct {
	id    uint32
	queue *Queue
	zones *Zones
	// warnAt is the earliest time for the next warning about evaluation errors. Only Run uses it.
	warnAt int64
	inbox  inbox
}

// inbox holds what the replica loop has reported for a shard since Run's last round. It is guarded by Expander.mu.
type inbox struct {
	hints []job
	// completions process the results of proposals. Their argument is the current time on the queue's clock.
	completions []func(at int64)
}

// Stats is a snapshot of the expander's counters and backlog.
type Stats struct {
	Counters
	// Waiting is the number of jobs that are queued, backing off or in flight. Oldest is the longest that any of them has
	// waited.
	Waiting int
	Oldest  time.Duration
	// Busy is the total time that Run has spent working.
	Busy time.Duration
}

// New returns an expander with no shards. It does nothing until Run is called.
func New(cfg Config, host Host) *Expander {
	if cfg.Settled == nil {
		cfg.Settled = func() {}
	}
	if cfg.Failed == nil {
		cfg.Failed = func(uint32, error) {}
	}
	return &Expander{
		cfg: cfg, host: host, log: cfg.Logger, began: time.Now(), wake: make(chan struct{}, 1), shards: map[uint32]*ledShard{},
	}
}

// Takeover reports that this node has become the shard's leader. It is called on the replica loop's goroutine, before the
// first Applied of the term.
func (x *Expander) Takeover(id uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.shards[id] = &ledShard{
		id: id, queue: NewQueue(x.cfg.Pace.Milliseconds(), &x.counts), zones: NewZones(&x.cfg.Evaluator),
	}
	x.signal()
}

// StepDown reports that this node no longer leads the shard, and discards its queue. The state machine repeats its
// requests to the next leader.
func (x *Expander) StepDown(id uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.shards, id)
}

// Applied queues the jobs for which an applied entry requests an expansion. It is called on the replica loop's goroutine.
func (x *Expander) Applied(id uint32, effects *result.Effects) {
	if len(effects.Expand) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if sh := x.shards[id]; sh != nil && len(sh.inbox.hints) < maxWaiting {
		sh.inbox.hints = appendRequested(sh.inbox.hints, effects)
		x.signal()
	}
}

// Stats returns the statistics as of the end of the last round.
func (x *Expander) Stats() Stats {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.stats
}

// Idle reports whether no job awaits expansion and Run has processed every notification.
func (x *Expander) Idle() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.working || x.stats.Waiting > 0 {
		return false
	}
	for _, sh := range x.shards {
		if len(sh.inbox.hints) > 0 || len(sh.inbox.completions) > 0 {
			return false
		}
	}
	return true
}

// signal wakes Run. Signals that arrive before its next round are coalesced.
func (x *Expander) signal() {
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// Run expands jobs until ctx ends or a shard's rows cannot be read. It returns the error, and the node then stops.
func (x *Expander) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		sleep, err := x.round()
		if err != nil {
			return err
		}
		timer.Reset(sleep)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-x.wake:
		case <-timer.C:
		}
	}
}
