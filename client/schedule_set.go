package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The limits of one SyncSchedules request, which keep it well within the time of a try.
const (
	maxSyncJobs  = 2500
	maxSyncBytes = 8 << 20
)

// ScheduleSet declares all the recurring jobs of an application, for [Client.SyncSchedules].
type ScheduleSet struct {
	// Name identifies the set within its tenant. It is required.
	Name string
	// Tenant owns all the jobs. The default is "default".
	Tenant string
	// Version must grow with each deploy, as a build number or a commit time does. It
	// ranges from 1 to 2⁵³-1.
	Version int64
	// Jobs each need an ID, and a schedule from [Every] or [Cron].
	Jobs []Job
}

// SyncSchedules creates or updates the jobs of a set, and deletes those that it no longer
// declares. Every instance of a program can call it at its start. If a higher version has
// been synced, it changes nothing, reports a [Warning] and returns false.
//
// Nothing changes if a job is invalid, or belongs to another set ([ErrAlreadyExists]).
// After any other error, call it again to finish. See docs/guides/schedules.md.
func (c *Client) SyncSchedules(ctx context.Context, set ScheduleSet) (applied bool, err error) {
	specs, err := set.specs()
	var newer uint64
	if err == nil {
		newer, err = c.syncInParts(ctx, set, specs)
	}
	if err != nil {
		return false, fmt.Errorf("schedule set %q: %w", set.Name, mayBeApplied(err))
	}
	if newer != 0 {
		c.report([]*carillonv1.Warning{{Code: "schedule_set_outdated", Message: fmt.Sprintf(
			"schedule set %s is at version %d, so version %d was ignored; to roll back, delete the job carillon.schedules.%[1]s first",
			set.Name, newer, set.Version)}})
	}
	return newer == 0, nil
}

// specs checks what the server cannot, because it may get the set in parts.
func (set ScheduleSet) specs() (specs []*carillonv1.JobSpec, err error) {
	if set.Name == "" || set.Version < 1 || set.Version >= 1<<53 {
		return nil, fmt.Errorf("%w: a set needs a name, and a version from 1 to 2^53-1", ErrInvalid)
	}
	declared := map[string]bool{}
	for _, job := range set.Jobs {
		if declared[job.ID] {
			return nil, fmt.Errorf("%w: job %q is declared twice", ErrInvalid, job.ID)
		}
		specs, declared[job.ID] = append(specs, job.Spec()), true
	}
	return specs, nil
}

// syncInParts returns the set's version if that is higher. If a proxy refuses a request as
// too large, it starts again with smaller parts.
func (c *Client) syncInParts(ctx context.Context, set ScheduleSet, specs []*carillonv1.JobSpec) (newer uint64, err error) {
	for requests := syncRequests(set, specs, maxSyncBytes); len(requests) > 0; {
		req := requests[0]
		res, err := unary(ctx, c, standard, c.jobs.SyncSchedules, req)
		switch {
		case errors.Is(err, transport.ErrTooLarge) && len(req.Jobs) > 1:
			_, size := leading(req.Jobs, maxSyncJobs, maxSyncBytes)
			requests = syncRequests(set, specs, size/2)
		case err != nil || res.NewerVersion != 0:
			return res.GetNewerVersion(), err
		case res.ResumeToken != "":
			req.ResumeToken = res.ResumeToken
		default:
			requests = requests[1:]
		}
	}
	return 0, nil
}

// syncRequests returns the requests that declare a set, in order.
func syncRequests(set ScheduleSet, specs []*carillonv1.JobSpec, maxBytes int) []*carillonv1.SyncSchedulesRequest {
	request := func(jobs []*carillonv1.JobSpec, validateOnly, partial bool) *carillonv1.SyncSchedulesRequest {
		return &carillonv1.SyncSchedulesRequest{
			Name: set.Name, Tenant: set.Tenant, Version: uint64(set.Version), Jobs: jobs, ValidateOnly: validateOnly, Partial: partial,
		}
	}
	var checks, changes []*carillonv1.SyncSchedulesRequest
	for rest := specs; len(rest) > 0; {
		part, _ := leading(rest, maxSyncJobs, maxBytes)
		checks, changes, rest = append(checks, request(part, true, true)), append(changes, request(part, false, true)), rest[len(part):]
	}
	if len(changes) <= 1 {
		return []*carillonv1.SyncSchedulesRequest{request(specs, false, false)}
	}
	last := request(specs[:1], false, false)
	for _, spec := range specs[1:] {
		last.OtherIds = append(last.OtherIds, spec.Id)
	}
	return append(append(checks, changes...), last)
}
