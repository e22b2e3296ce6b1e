// Package notify tells people that jobs have failed or missed runs, and that they have
// recovered. It implements "carillon notify".
//
// A [Notifier] is an event consumer with one [Destination]: [Email], [Slack], [Command] or
// your own. Run one for each destination, so that an outage of one does not delay the others:
//
//	n, err := notify.New(c, notify.Config{
//		Consumer: "alerts", StateDir: "/var/lib/alerts", ConsoleURL: "https://jobs.example.com/console/",
//		Destination: &notify.Command{Line: "wall"}, Logger: slog.Default(),
//	})
//	if err != nil {
//		return err
//	}
//	return n.Run(ctx)
//
// Events are grouped into incidents, one for each job and kind of problem. An incident is
// reported when it begins, at most once per Config.RepeatInterval while it lasts, and when
// the job succeeds again. Incidents are saved to a file before the consumer's checkpoint
// moves, and the checkpoint waits while the destination is down. Delivery is at least once.
// With [Sharing], the incidents are saved on the server instead, for several processes.
//
// A Notifier calls its destination and the functions in its Config one at a time.
package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
	"github.com/carillon-scheduler/carillon/internal/base/stopping"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// DefaultRepeatInterval is the default of Config.RepeatInterval.
const DefaultRepeatInterval = time.Hour

const (
	// sendTimeout limits the delivery of one message, and saveTimeout the save that follows it.
	sendTimeout = time.Minute
	saveTimeout = 10 * time.Second
	// reloadInterval is how often an idle Notifier checks for messages that another process has left.
	reloadInterval = 10 * time.Second
)

// A Destination delivers messages to people.
type Destination interface {
	// Send delivers m. After an error the destination counts as down: m is sent again
	// until it is accepted, and later messages wait. An error that wraps [ErrRejected]
	// postpones only m.
	Send(ctx context.Context, m *Message) error
}

// ErrRejected means that a destination works but has refused one message, for example
// because of its recipients. The message is sent again with backoff for five days.
var ErrRejected = errors.New("message rejected")

// Config configures a [Notifier]. Consumer, Destination, StateDir, ConsoleURL and Logger
// are required.
type Config struct {
	// Consumer names the event consumer, which is created if it does not exist.
	Consumer string
	// Destination receives the messages.
	Destination Destination
	// StateDir is the directory for the file of incidents, which is named after Consumer.
	// It is created if necessary.
	StateDir string
	// Sharing, if set, lets several processes use Consumer, and replaces StateDir.
	Sharing *Sharing
	// ConsoleURL is the address of the web console in a reader's browser, such as
	// https://jobs.example.com/console/.
	ConsoleURL string
	// Filter selects jobs by tenant, queue or id. Its types are ignored, and it cannot
	// change once the consumer exists. Default: all jobs that the client may read.
	Filter *carillonv1.EventFilter
	// Match selects among those jobs, for example by label. If a job has been removed or
	// may not be read, it has only its id, tenant and queue. Default: all of them.
	Match func(*carillonv1.Job) bool
	// Recipients chooses [Message.Recipients] for a job that matches. If it returns none,
	// the job is not reported. Default: the destination's own recipients.
	Recipients func(*carillonv1.Job) []string
	// Sender chooses the address that email about a job is from. If it returns "", or the
	// mail server refuses the address, EmailConfig.From applies.
	Sender func(jobID string) string
	// Undelivered receives a message that the destination has refused permanently, for any
	// recipient, or has not accepted within a minute, or that no process of a Sharing has
	// recipients for. Attempts to send it continue. It can receive a message more than once.
	Undelivered func(ctx context.Context, m *Message, cause error) error
	// Start is where a new consumer begins. Default: after the newest event.
	Start *carillonv1.EventStart
	// RepeatInterval is the minimum time between messages about one incident. Default:
	// DefaultRepeatInterval.
	RepeatInterval time.Duration
	// Grace is how long a delivery may continue after the context of Run has ended. Default: it
	// is aborted, and repeated by the next run.
	Grace time.Duration
	// Logger receives deliveries and failures.
	Logger *slog.Logger
}

// Notifier reports the problems of jobs to one destination. Create one with [New].
type Notifier struct {
	client *client.Client
	config Config
	log    *slog.Logger
	// problem holds the result of Err.
	problem atomic.Pointer[error]
	// refusal holds the argument of ReportRefusal until it is recorded.
	refusal atomic.Pointer[Refusal]

	// mu guards the fields below, and is held during deliveries.
	mu        sync.Mutex
	store     store
	incidents incidents
	// outage is the result of the last delivery, which ended at lastDelivery.
	outage       error
	lastDelivery time.Time
}

// New returns a Notifier with the incidents that are saved in config.StateDir. It makes no
// calls. If the configuration is invalid, the error begins with the name of the setting.
func New(c *client.Client, config Config) (*Notifier, error) {
	switch console, err := url.Parse(config.ConsoleURL); {
	case config.Consumer == "":
		return nil, errors.New("consumer: a name is required")
	case config.Destination == nil:
		return nil, errors.New("destination: one is required")
	case config.RepeatInterval < 0:
		return nil, fmt.Errorf("repeat-interval: must be positive, is %s", config.RepeatInterval)
	case err != nil || !isHTTP(console) || console.User != nil || strings.ContainsAny(config.ConsoleURL, "?#|<> "):
		return nil, errors.New("console-url: want an http or https URL without credentials or a query, such as https://jobs.example.com/console/")
	default:
		config.ConsoleURL = console.Scheme + "://" + console.Host + cmp.Or(strings.TrimRight(console.EscapedPath(), "/"), "/console") + "/"
	}
	n := &Notifier{client: c, config: config, log: config.Logger.With("consumer", config.Consumer)}
	n.incidents.interval = cmp.Or(config.RepeatInterval, DefaultRepeatInterval)
	if config.Sharing != nil {
		n.store = newSharedStore(c, config, n.log)
		return n, nil
	}
	file, err := openState(config.StateDir, config.Consumer, &n.incidents)
	if err != nil {
		return nil, err
	}
	n.store = fileStore{file}
	return n, nil
}

func isHTTP(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}

// Run sends notifications until ctx ends, and then returns nil. It waits through outages.
// If one lasts so long that unread events are removed, Run reports that to the destination
// and continues with the rest. Its errors are those of [client.Consumer.Run].
func (n *Notifier) Run(ctx context.Context) error {
	defer runPeriodically(ctx, n.log, n.deliverDue)()
	consumer := client.NewConsumer(n.client, client.ConsumerConfig{
		Name: n.config.Consumer, Start: n.config.Start, BatchSize: batchSize, Shared: n.config.Sharing != nil, Logger: n.config.Logger,
		Filter: n.filter(eventTypes), ReadFilter: n.filter(readTypes),
	}, n.handle)
	for {
		err := consumer.Run(ctx)
		if !errors.Is(err, client.ErrCursorExpired) {
			return err
		}
		switch resetErr := n.skipGap(ctx); {
		case resetErr == nil:
			n.log.Error("unread events are gone, so some problems may not be reported", "error", err)
		case errors.Is(resetErr, client.ErrNotFound): // Config.Start is too old
			return err
		case ctx.Err() == nil && !errors.Is(resetErr, client.ErrUnavailable) && !errors.Is(resetErr, context.DeadlineExceeded):
			return fmt.Errorf("reset consumer %s: %w", n.config.Consumer, resetErr)
		}
	}
}

func (n *Notifier) filter(types []carillonv1.EventType) *carillonv1.EventFilter {
	f := n.config.Filter
	return &carillonv1.EventFilter{Tenant: f.GetTenant(), Queue: f.GetQueue(), JobId: f.GetJobId(), Types: types}
}

// Flush reads the remaining events and sends the messages that are due, without waiting
// through an outage of the destination. Failures that were read after since do not wait for
// the repeat interval. Call it after Run has returned, in a process that is about to exit.
func (n *Notifier) Flush(ctx context.Context, since time.Time) error {
	consumer, err := n.client.CreateEventConsumer(ctx, &carillonv1.CreateEventConsumerRequest{
		Name: n.config.Consumer, Filter: n.filter(eventTypes), Start: n.config.Start,
	})
	page := &carillonv1.ReadEventsResponse{Cursor: consumer.GetCursor()}
	for err == nil && !page.GetCaughtUp() {
		page, err = n.client.ReadEvents(ctx, &carillonv1.ReadEventsRequest{Filter: n.filter(readTypes), Cursor: page.GetCursor(), PageSize: batchSize})
		if err == nil {
			err = n.record(ctx, page.GetEvents())
		}
	}
	if err != nil {
		return err
	}
	n.mu.Lock()
	err = n.update(ctx, func() { n.incidents.expedite(since) })
	n.mu.Unlock()
	if err = cmp.Or(err, n.deliverDue(ctx)); err != nil {
		return err
	}
	_, err = n.client.CommitEventConsumer(ctx, &carillonv1.CommitEventConsumerRequest{
		Name: n.config.Consumer, Cursor: page.GetCursor(), ExpectedVersion: consumer.GetVersion(),
	})
	if errors.Is(err, client.ErrVersionConflict) { // another process continues
		return nil
	}
	return err
}

// SendTest sends a sample message to the destination's own recipients, without calling the
// server.
func (n *Notifier) SendTest(ctx context.Context) error {
	return n.send(ctx, &Message{Kind: Test, ID: fmt.Sprint("test-", time.Now().UnixNano()), Time: time.Now(), URL: n.config.ConsoleURL})
}

// skipGap records that events are missing, and moves the checkpoint to the oldest one that is left.
func (n *Notifier) skipGap(ctx context.Context) error {
	if _, err := n.client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: n.config.Consumer}); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.update(ctx, func() { n.incidents.addGap(time.Now()) }); err != nil {
		return err
	}
	_, err := n.client.ResetEventConsumer(ctx, &carillonv1.ResetEventConsumerRequest{
		Name: n.config.Consumer, Start: &carillonv1.EventStart{Oldest: true},
	})
	return err
}

// handle is the consumer's handler.
func (n *Notifier) handle(ctx context.Context, events []*client.Event) error {
	if err := n.record(ctx, events); err != nil {
		return err
	}
	return n.deliverDue(ctx)
}

// record adds events to the incidents.
func (n *Notifier) record(ctx context.Context, events []*client.Event) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	events, err := n.selectSteps(ctx, events)
	if err != nil {
		return fmt.Errorf("read a workflow's steps: %w", err)
	}
	audiences := map[jobKey]*audience{}
	for _, e := range events {
		if _, known := audiences[keyOf(e)]; known || kindOf(e) == "" {
			continue
		}
		if audiences[keyOf(e)], err = n.audienceOf(ctx, e); err != nil {
			return fmt.Errorf("get job %s: %w", e.GetJobId(), err)
		}
	}
	return n.update(ctx, func() { n.incidents.add(events, audiences, time.Now()) })
}

// update applies a change to the latest incidents and saves them. The caller holds mu.
func (n *Notifier) update(ctx context.Context, change func()) error {
	for {
		if err := n.store.load(ctx, &n.incidents, 0); err != nil {
			return err
		}
		change()
		if err := n.store.save(ctx, &n.incidents, false); !errors.Is(err, errConflict) {
			return err
		}
	}
}

// audienceOf returns who is notified about an event's job, or nil if nobody is.
func (n *Notifier) audienceOf(ctx context.Context, e *client.Event) (*audience, error) {
	job, err := n.getJob(ctx, e.GetTenant(), e.GetQueue(), e.GetJobId())
	if err != nil {
		return nil, err
	}
	if n.config.Match != nil && !n.config.Match(job) {
		return nil, nil
	}
	a := &audience{recurring: job.GetSchedule().GetCron() != nil || job.GetSchedule().GetEvery() != nil}
	if a.hasTitle = jobtitle.OfJob(job) != job.GetId() || jobtitle.Origin(job) != ""; isPausedByFailures(job) {
		a.pauseVersion = job.GetVersion()
	}
	if n.config.Recipients != nil {
		a.recipients, a.isProvisional = slices.Clone(n.config.Recipients(job)), n.config.Sharing != nil
		a.isUnknown = !n.knows(job.GetId())
		if len(a.recipients) == 0 && !a.isProvisional {
			return nil, nil
		}
	}
	return a, nil
}

// deliverDue sends the messages that are due, and stops at the first sign of an outage.
func (n *Notifier) deliverDue(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	err := panics.Catch(n.log, func() error {
		if err := n.recordRefusal(ctx); err != nil {
			return err
		}
		for ctx.Err() == nil {
			if more, err := n.deliverNext(ctx); !errors.Is(err, errConflict) && (err != nil || !more) {
				return err
			}
		}
		return ctx.Err()
	})
	problem := err
	if err == nil && slices.ContainsFunc(n.incidents.List, func(in *incident) bool { return !in.RejectedSince.IsZero() }) {
		problem = fmt.Errorf("%w by the destination; the log has the reason", ErrRejected)
	}
	n.problem.Store(&problem)
	return err
}

// Err returns why messages are waiting, or nil if none is. It does not block, and may be called during Run.
func (n *Notifier) Err() error {
	if problem := n.problem.Load(); problem != nil && *problem != nil {
		return fmt.Errorf("%s: %w", n.config.Consumer, *problem)
	}
	return nil
}

// deliverNext sends one message, and reports whether one was due. It saves the incidents
// before and afterwards, so that a crash repeats at most that message.
func (n *Notifier) deliverNext(ctx context.Context) (wasDue bool, err error) {
	if err := n.store.load(ctx, &n.incidents, reloadInterval); err != nil {
		return false, err
	}
	for _, abandoned := range n.incidents.expire(time.Now()) {
		n.log.Error("giving up on a rejected notification", "job", abandoned.JobID, "recipients", abandoned.Recipients)
	}
	n.escalateUnclaimed(ctx)
	in := n.incidents.due(time.Now(), n.claims)
	if in == nil {
		return false, n.store.save(ctx, &n.incidents, false)
	}
	m := in.message(n.config.ConsoleURL)
	var hasRecipients bool
	if m.Recipients, hasRecipients = n.recipientsOf(in); !hasRecipients {
		n.log.Info("not notified, because the job has no recipients", "subject", m.Subject())
		n.incidents.delivered(in, time.Now())
		return true, n.store.save(ctx, &n.incidents, false)
	}
	// After a failure, give the other processes time to take the lock. They may be able to reach the destination.
	if n.config.Sharing != nil && n.outage != nil && time.Since(n.lastDelivery) < outageInterval {
		return true, n.outage
	}
	if err := n.describe(ctx, in, m); err != nil {
		return true, fmt.Errorf("describe job %s: %w", m.JobID, err)
	}
	if n.config.Sender != nil {
		m.from = n.config.Sender(in.Last.JobID)
	}
	// The grace period also covers taking the lock, which an interrupted save could leave taken.
	ctx, stop := stopping.WithGrace(ctx, n.config.Grace)
	defer stop()
	if err := n.store.save(ctx, &n.incidents, true); err != nil {
		return true, err
	}
	err = n.deliver(ctx, in, m)
	n.outage, n.lastDelivery = err, time.Now()
	// Even a process that is stopping records the outcome, or the others would wait for it and then repeat the message.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	return true, cmp.Or(err, n.store.save(ctx, &n.incidents, false))
}

// deliver sends an incident's message and records the outcome. It returns an error if the destination is down.
func (n *Notifier) deliver(ctx context.Context, in *incident, m *Message) error {
	var leftOut error
	if n.config.Undelivered != nil {
		m.onLeftOut = func(err error) { leftOut = errors.Join(leftOut, err) }
	}
	err := n.send(ctx, m)
	n.escalateFailure(ctx, in, m, err, leftOut)
	switch {
	case err == nil:
		n.log.Info("notified", "subject", m.logSubject())
		n.incidents.delivered(in, time.Now())
	case errors.Is(err, ErrRejected):
		if partial, ok := errors.AsType[*partialDelivery](err); ok {
			in = n.incidents.deliveredExcept(in, partial.deferred, time.Now())
		}
		n.log.Warn("notification will be sent again", "subject", m.logSubject(), "delay", n.incidents.rejected(in, time.Now()), "error", err)
	default:
		n.renewClaims()
		return err
	}
	return nil
}

func (n *Notifier) send(ctx context.Context, m *Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	return n.config.Destination.Send(ctx, m)
}
