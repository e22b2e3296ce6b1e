package crontab

import (
	"context"
	"log/slog"
	"net/url"
	"path/filepath"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/events"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/notify"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// restartDelay is the time before the notifiers are started again after an error.
	restartDelay = time.Minute
	// flushTimeout is how long the last notifications may delay the exit.
	flushTimeout = 10 * time.Second
)

// notifications reports the failed and missed runs of a source. Email goes to each line's MAILTO, which like its command comes from the
// file and not from the server.
type notifications struct {
	api        *client.Client
	notifiers  events.Notifiers
	recipients *recipients
	// start is where the event consumers begin if they are new.
	start *carillonv1.EventStart
	log   *slog.Logger
}

func newNotifications(c *cli.Context, api *client.Client, at server, s source, log *slog.Logger) (*notifications, error) {
	n := &notifications{api: api, recipients: &recipients{fallback: events.MailTo(c), log: log}, start: &carillonv1.EventStart{}, log: log}
	var sharing *notify.Sharing
	if isRemote(c) && c.IsSet("source") {
		sharing = &notify.Sharing{KnowsJob: n.recipients.knows}
	}
	var err error
	n.notifiers, err = events.NewNotifiers(c, api, at.Settings, notify.Config{
		Consumer: s.queue, Filter: &carillonv1.EventFilter{Tenant: s.tenant, Queue: s.queue}, Start: n.start, StateDir: at.stateDir, Logger: log,
		Recipients: func(job *carillonv1.Job) []string { return n.recipients.of(job.GetId()) }, Sharing: sharing,
		Sender: n.recipients.sender, Grace: flushTimeout,
		// A message about an undelivered message could cause another.
		Match: func(job *carillonv1.Job) bool { return !isUndelivered(job.GetId()) },
		Undelivered: func(ctx context.Context, m *notify.Message, cause error) error {
			return recordUndelivered(ctx, api, s, m, cause)
		},
	})
	if err != nil || !c.IsSet("smtp-addr") {
		return n, err
	}
	dir, err := events.NotifierStateDir(c, at.stateDir)
	if err != nil {
		return nil, err
	}
	n.recipients.open(filepath.Join(dir, url.QueryEscape(s.queue)+"-recipients.json"))
	return n, nil
}

func (n *notifications) newRefusals() *refusals {
	return &refusals{notifiers: n.notifiers, recipients: n.recipients, counts: map[string]int{}}
}

// begin makes new consumers start now, so that they miss no run that fails before they exist.
func (n *notifications) begin(ctx context.Context) error {
	clock, err := n.api.GetClock(ctx, &carillonv1.GetClockRequest{})
	n.start.Time = clock.GetTime()
	return err
}

// sendDuring sends notifications until work has returned, and then those about the commands that it stopped after ctx had ended.
func (n *notifications) sendDuring(ctx context.Context, work func(context.Context) error) error {
	stopping := sync.OnceValue(time.Now)
	defer context.AfterFunc(ctx, func() { stopping() })()
	sending, stop := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { n.run(sending) })
	err := work(ctx)
	flushing, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	stop()
	running.Wait()
	if err := n.notifiers.Flush(flushing, stopping()); err != nil {
		n.log.Warn("any remaining notifications wait for another host or the next start", "error", err)
	}
	return err
}

// run sends notifications until ctx ends. Their failure is no reason to stop running the crontab.
func (n *notifications) run(ctx context.Context) {
	for {
		err := n.notifiers.Run(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		n.log.Error("cannot send notifications", "error", err, "retry_in", restartDelay)
		select {
		case <-time.After(restartDelay):
		case <-ctx.Done():
			return
		}
	}
}
