package crontab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// requestTimeout limits one request with its retries.
	requestTimeout = 10 * time.Second
	// pausedBy marks the pause of a job whose line was removed or cannot run.
	pausedBy = "carillon cron"
	// retiredReason is the reason of that pause if the line was removed.
	retiredReason = "its line was removed from the crontab; the job is deleted when its last run has ended"
)

// publisher makes the source's jobs on the server match a table. It does so only when its own file is loaded, so hosts whose files
// differ for a while do not keep undoing each other's changes. It is for one goroutine at a time.
type publisher struct {
	api    *client.Client
	source source
	// use makes a table the current one.
	use func(*table)
	// pauses has the pauses that new jobs have yet to take over, by the id of the new job.
	pauses map[string]*carillonv1.PauseJobRequest
	// retired has the paused jobs whose lines were removed. Deleting a job would stop its running command, which an edit does not do
	// under cron, so each is deleted only when it has none.
	retired []*carillonv1.Job
	// retiredEarlier has the ids of the jobs that were retired when the last table was published. A later edit cannot be of their lines.
	retiredEarlier map[string]bool
	// postponed is the current table if it has to be published again.
	postponed postponement
	// created and updated count the changes that have not been logged. A conflict with another host spreads them over several tries.
	created, updated int
	log              *slog.Logger
}

func newPublisher(api *client.Client, s source, log *slog.Logger, use func(*table)) *publisher {
	return &publisher{api: api, source: s, use: use, pauses: map[string]*carillonv1.PauseJobRequest{}, log: log}
}

// start publishes the first table, waiting for the server if necessary, and creates the jobs of its @reboot lines.
func (p *publisher) start(ctx context.Context, t *table) error {
	for {
		err := p.publish(ctx, t)
		if err == nil {
			break
		}
		// A conflict means that another host is publishing at the same moment.
		if code := exit.Code(ctx, err); code == exit.Unavailable {
			p.log.Warn("waiting for the server", "error", err)
		} else if code != exit.Conflict {
			return err
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for _, job := range t.atStart {
		if _, err := p.api.CreateJob(ctx, job.Spec); err != nil {
			return fmt.Errorf("%s:%d: %w", job.File, job.Line, err)
		}
	}
	return nil
}

// publish creates and updates the jobs of t, and retires the source's other jobs. If the server rejects a line, it changes nothing and
// returns a *jobfiles.FilesError. After any other error it can be called again.
func (p *publisher) publish(ctx context.Context, t *table) error {
	jobs, later, err := p.postponeDelayed(ctx, t)
	if err != nil {
		return err
	}
	changes, err := jobfiles.PlanChanges(ctx, p.api, jobs, p.source.owns)
	if err != nil {
		return err
	}
	p.use(t)
	p.retired, p.postponed = nil, later
	// Retire first, so that an edited line does not run in both versions.
	existing, returning, err := p.retireOthers(ctx, t)
	if err != nil {
		return err
	}
	p.planPauses(t, existing)
	if err := p.resume(ctx, returning); err != nil {
		return err
	}
	created, updated, err := changes.Apply(ctx)
	p.created, p.updated = p.created+created, p.updated+updated
	if err != nil {
		return err
	}
	err = jobfiles.CompletePauses(ctx, p.api, slices.Collect(maps.Values(p.pauses)), func(pause *carillonv1.PauseJobRequest) {
		p.log.Info("a line starts paused", "job", pause.GetId(), "pause_reason", pause.GetReason())
		delete(p.pauses, pause.GetId())
	})
	if err != nil {
		return err
	}
	p.retiredEarlier = map[string]bool{}
	for _, job := range p.retired {
		p.retiredEarlier[job.GetId()] = true
	}
	removed := len(p.retired)
	p.deleteRetired(ctx)
	p.log.Info("loaded the crontab", "lines", len(t.lines), "created", p.created, "updated", p.updated, "removed", removed)
	p.created, p.updated = 0, 0
	return nil
}

// retireOthers pauses the source's jobs that are not in t. It returns the ids of the source's jobs, and those that it has paused earlier
// and whose lines are in t. A retired job whose line has come back does not count as existing, because it can inherit a pause.
func (p *publisher) retireOthers(ctx context.Context, t *table) (existing map[string]bool, returning []*carillonv1.Job, _ error) {
	existing = map[string]bool{}
	var active []*carillonv1.Job
	var pauses []*carillonv1.BatchCall
	for job, err := range p.api.ListJobs(ctx, p.source.listRequest()) {
		if err != nil {
			return nil, nil, fmt.Errorf("list the crontab's jobs: %w", err)
		}
		if !p.source.owns(job) {
			continue
		}
		id, isKept, suspension := job.GetId(), t.lines[job.GetId()] != nil, t.suspension(job)
		existing[id] = true
		switch {
		case isKept && job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED && job.GetPausedBy() == pausedBy:
			returning, existing[id] = append(returning, job), job.GetPauseReason() != retiredReason
		case !isKept && job.GetState() == carillonv1.JobState_JOB_STATE_ACTIVE:
			pause := &carillonv1.PauseJobRequest{
				Id: id, Tenant: job.GetTenant(), ExpectedVersion: job.GetVersion(), PausedBy: pausedBy, Reason: cmp.Or(suspension, retiredReason),
			}
			active, pauses = append(active, job), append(pauses, &carillonv1.BatchCall{Request: &carillonv1.BatchCall_PauseJob{PauseJob: pause}})
		case !isKept && suspension == "":
			p.retired = append(p.retired, job)
		}
	}
	for result, err := range p.api.BatchCalls(ctx, pauses) {
		job := active[0]
		active = active[1:]
		switch err = cmp.Or(err, result.Err); {
		case errors.Is(result.Err, client.ErrNotFound): // another host has deleted it
		case err != nil:
			return nil, nil, fmt.Errorf("change job %s: %w", job.GetId(), err)
		case t.suspension(job) == "":
			p.retired = append(p.retired, result.Response.GetPauseJob().GetJob())
		}
	}
	return existing, returning, nil
}

// resume resumes the jobs that inherit no pause.
func (p *publisher) resume(ctx context.Context, jobs []*carillonv1.Job) error {
	var calls []*carillonv1.BatchCall
	for _, job := range jobs {
		if p.pauses[job.GetId()] == nil {
			resume := &carillonv1.ResumeJobRequest{Id: job.GetId(), Tenant: job.GetTenant(), ExpectedVersion: job.GetVersion()}
			calls = append(calls, &carillonv1.BatchCall{Request: &carillonv1.BatchCall_ResumeJob{ResumeJob: resume}})
		}
	}
	next := 0
	for result, err := range p.api.BatchCalls(ctx, calls) {
		if err = cmp.Or(err, result.Err); err != nil {
			return fmt.Errorf("change job %s: %w", calls[next].GetResumeJob().GetId(), err)
		}
		next++
	}
	return nil
}

// deleteRetired deletes the retired jobs that have no running command. It forgets those that someone else has changed.
func (p *publisher) deleteRetired(ctx context.Context) {
	if len(p.retired) == 0 {
		return
	}
	if err := p.deleteIdle(ctx); err != nil && exit.Code(ctx, err) != exit.Unavailable && ctx.Err() == nil {
		p.log.Warn("could not delete the jobs of removed lines; they stay paused", "jobs", len(p.retired), "error", err)
		p.retired = nil
	}
}

// deleteIdle leaves the jobs that it has not dealt with in p.retired.
func (p *publisher) deleteIdle(ctx context.Context) error {
	isRunning := map[string]bool{}
	for e, err := range p.api.ListExecutions(ctx, &carillonv1.ListExecutionsRequest{
		Tenant: p.source.tenant, Label: p.source.listRequest().Label, State: carillonv1.ExecutionState_EXECUTION_STATE_LEASED, PageSize: 1000,
	}) {
		if err != nil {
			return err
		}
		isRunning[e.GetJobId()] = true
	}
	var running, idle []*carillonv1.Job
	var calls []*carillonv1.BatchCall
	for _, job := range p.retired {
		if isRunning[job.GetId()] {
			running = append(running, job)
			continue
		}
		remove := &carillonv1.DeleteJobRequest{Id: job.GetId(), Tenant: job.GetTenant(), ExpectedVersion: job.GetVersion()}
		idle, calls = append(idle, job), append(calls, &carillonv1.BatchCall{Request: &carillonv1.BatchCall_DeleteJob{DeleteJob: remove}})
	}
	for result, err := range p.api.BatchCalls(ctx, calls) {
		if err != nil {
			p.retired = append(running, idle...)
			return err
		}
		if err := result.Err; err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrVersionConflict) {
			p.log.Warn("could not delete the job of a removed line; it stays paused", "job", idle[0].GetId(), "error", err)
		}
		idle = idle[1:]
	}
	p.retired = running
	return nil
}
