package crontab

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/command"
	"github.com/carillon-scheduler/carillon/client"
)

const (
	// killAfter is the time between SIGTERM and SIGKILL for a command that is stopped.
	killAfter = 10 * time.Second
	// While an edit spreads over the hosts, a run can reach one that lacks its line. It is then offered again, up to maxOffers times.
	maxOffers  = 20
	offerDelay = time.Second
)

var errNoLine = errors.New("not run: the job is not a line of this host's crontab, and carillon cron runs nothing else")

// handler runs the lines of the current table. It is safe for concurrent use.
type handler struct {
	table           atomic.Pointer[table]
	tenant, address string
	logsStdout      bool
	log             *slog.Logger
}

// handle runs the line that an execution's job stands for. Anyone with access to the API may have written the execution's payload and
// headers, so neither reaches the command.
func (h *handler) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	t := h.table.Load()
	line := t.lines[e.JobID]
	switch {
	case isUndelivered(e.JobID):
		return nil, client.NonRetryable(errors.New(string(e.Payload)))
	case line == nil && e.Tenant == h.tenant && e.Attempt < maxOffers:
		return nil, client.SnoozeFor(offerDelay)
	case line == nil || e.Tenant != h.tenant:
		h.log.Warn("refused a job that is not in the crontab", "job", e.JobID, "tenant", e.Tenant)
		return nil, client.NonRetryable(errNoLine)
	}
	log := h.log.With("line_number", line.Line)
	if string(e.Payload) != line.Command {
		log.Warn("the job's payload was changed through the API and is ignored", "job", e.JobID)
	}
	e.Payload, e.Headers, e.PayloadRef, e.ContentType = []byte(line.Input), nil, "", ""
	runner, err := command.New(command.Config{
		Args: []string{line.shell(), "-c", line.Command}, Session: line.account.session(t.environment, line.Entry),
		AtMostOnce: true, KillAfter: killAfter, Address: h.address, Logger: log, LogStdout: h.logsStdout,
	})
	if err != nil {
		log.Error("could not start the shell", "error", err)
		return nil, client.NonRetryable(err)
	}
	return runner.Handle(ctx, e)
}
