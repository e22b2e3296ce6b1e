package crontab

import (
	"context"
	"log/slog"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/notifier"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/notify"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// restartDelay is the time before the notifiers are started again after an error.
const restartDelay = time.Minute

// notifications reports the failed and missed runs of a source. Email goes to each line's MAILTO, which like its command comes from the
// file and not from the server.
type notifications struct {
	api        *client.Client
	notifiers  notifier.Set
	recipients *recipients
	// start is where the event consumers begin if they are new.
	start *carillonv1.EventStart
	log   *slog.Logger
}

func newNotifications(c *cli.Context, api *client.Client, at server, s source, log *slog.Logger) (*notifications, error) {
	n := &notifications{api: api, recipients: &recipients{fallback: notifier.MailTo(c), log: log}, start: &carillonv1.EventStart{}, log: log}
	var sharing *notify.Sharing
	if isRemote(c) && c.IsSet("source") {
		sharing = &notify.Sharing{KnowsJob: n.recipients.knows}
	}
	var err error
	n.notifiers, err = notifier.New(c, api, at.Settings, notify.Config{
		Consumer: s.queue, Filter: &carillonv1.EventFilter{Tenant: s.tenant, Queue: s.queue}, Start: n.start, StateDir: at.stateDir, Logger: log,
		Recipients: func(job *carillonv1.Job) []string { return n.recipients.of(job.GetId()) }, Sharing: sharing,
	})
	if err != nil || !c.IsSet("smtp-addr") {
		return n, err
	}
	dir, err := notifier.StateDir(c, at.stateDir)
	if err != nil {
		return nil, err
	}
	n.recipients.open(filepath.Join(dir, url.QueryEscape(s.queue)+"-recipients.json"))
	return n, nil
}

// addresses splits the value of MAILTO.
func addresses(list string) (all []string) {
	for address := range strings.SplitSeq(list, ",") {
		if address = strings.TrimSpace(address); address != "" {
			all = append(all, address)
		}
	}
	return all
}

// begin makes new consumers start now, so that they miss no run that fails before they exist.
func (n *notifications) begin(ctx context.Context) error {
	clock, err := n.api.GetClock(ctx, &carillonv1.GetClockRequest{})
	n.start.Time = clock.GetTime()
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
