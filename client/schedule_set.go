package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	scheduleSetLabel     = "carillon/schedule-set"
	scheduleVersionLabel = "carillon/schedule-version"
	scheduleMarkerPrefix = "carillon.schedules."
	neverDue             = 99 * 365 * 24 * time.Hour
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
	set.Tenant = cmp.Or(set.Tenant, "default")
	s := scheduleSync{client: c, set: set, markerID: scheduleMarkerPrefix + set.Name, declared: map[string]bool{}}
	if err = s.declare(); err == nil {
		applied, err = s.run(ctx)
	}
	if err != nil {
		return false, fmt.Errorf("schedule set %q: %w", set.Name, err)
	}
	return applied, nil
}

// scheduleSync is one call of SyncSchedules. All SDKs follow its protocol.
//
// A marker job that is never due stores the set's version, even if the set is empty. Each
// change is conditional on a read of its job, and the marker is checked between the two.
// A newer sync raises the marker first and then relabels or deletes every job, so the late
// changes of an older sync fail. Only a create can still succeed. Either the newer sync
// lists and prunes that job, or the older one sees the new marker and deletes it itself.
type scheduleSync struct {
	client   *Client
	set      ScheduleSet
	markerID string
	declared map[string]bool
	specs    []*carillonv1.JobSpec
	created  []*carillonv1.Job
}

func (s *scheduleSync) declare() error {
	if s.set.Name == "" || s.set.Version < 1 || s.set.Version >= 1<<53 {
		return fmt.Errorf("%w: a set needs a name, and a version from 1 to 2^53-1", ErrInvalid)
	}
	for _, job := range s.set.Jobs {
		switch {
		case s.declared[job.ID]:
			return fmt.Errorf("%w: job %q is declared twice", ErrInvalid, job.ID)
		case strings.HasPrefix(job.ID, scheduleMarkerPrefix):
			return fmt.Errorf("%w: the id %q must not begin with %s", ErrInvalid, job.ID, scheduleMarkerPrefix)
		case job.Schedule.GetEvery() == nil && job.Schedule.GetCron() == nil:
			return fmt.Errorf("%w: job %q needs a recurring schedule", ErrInvalid, job.ID)
		}
		spec := job.Spec()
		spec.Labels = map[string]string{}
		maps.Copy(spec.Labels, job.Labels)
		spec.Labels[scheduleSetLabel], spec.Labels[scheduleVersionLabel] = s.set.Name, strconv.FormatInt(s.set.Version, 10)
		s.specs, s.declared[job.ID] = append(s.specs, spec), true
	}
	return nil
}

func (s *scheduleSync) run(ctx context.Context) (applied bool, err error) {
	for range len(s.specs) + 10 { // another instance may be first at every job
		marker, err := s.get(ctx, s.markerID)
		if err != nil {
			return false, err
		}
		if stored := markerVersion(marker); stored > s.set.Version {
			s.client.report([]*carillonv1.Warning{{Code: "schedule_set_outdated", Message: fmt.Sprintf(
				"schedule set %s is at version %d, so version %d was ignored; to roll back, delete the job %s first",
				s.set.Name, stored, s.set.Version, s.markerID)}})
			return false, s.undo(ctx)
		}
		if err = s.write(ctx, marker); err == nil {
			err = s.prune(ctx)
		}
		if !errors.Is(err, ErrVersionConflict) && !errors.Is(err, ErrNotFound) {
			return err == nil, err
		}
	}
	return false, fmt.Errorf("%w: it keeps changing; give different declarations different versions", ErrVersionConflict)
}

// write validates all jobs, and then puts the marker and the jobs.
func (s *scheduleSync) write(ctx context.Context, marker *carillonv1.Job) error {
	next := &carillonv1.JobSpec{
		Id: s.markerID, Queue: marker.GetQueue(), Schedule: Every(neverDue),
		Labels: map[string]string{scheduleVersionLabel: strconv.FormatInt(s.set.Version, 10)},
	}
	if len(s.specs) > 0 {
		next.Queue = s.specs[0].Queue // the token may be limited to the application's queues
	}
	puts := []*carillonv1.PutJobRequest{s.replacement(marker, next)}
	for _, spec := range s.specs {
		current, err := s.validate(ctx, spec)
		if err != nil {
			return fmt.Errorf("job %q: %w", spec.Id, err)
		}
		puts = append(puts, s.replacement(current, spec))
	}
	for _, put := range puts {
		res, err := s.client.PutJob(ctx, put)
		if err != nil {
			return fmt.Errorf("job %q: %w", put.Id, err)
		}
		if put.MustNotExist && put.Id != s.markerID {
			s.created = append(s.created, res.GetJob())
		}
	}
	return nil
}

// validate returns the job that spec may replace, or nil.
func (s *scheduleSync) validate(ctx context.Context, spec *carillonv1.JobSpec) (*carillonv1.Job, error) {
	current, err := s.get(ctx, spec.Id)
	if err != nil {
		return nil, err
	}
	if owner, ok := current.GetLabels()[scheduleSetLabel]; ok && owner != s.set.Name {
		return nil, fmt.Errorf("%w: it belongs to schedule set %s; remove it there, or use another id", ErrAlreadyExists, owner)
	}
	dryRun := s.replacement(current, spec)
	dryRun.ValidateOnly = true
	_, err = s.client.PutJob(ctx, dryRun)
	return current, err
}

func (s *scheduleSync) prune(ctx context.Context) error {
	var obsolete []*carillonv1.Job
	members := &carillonv1.ListJobsRequest{
		Tenant: s.set.Tenant, Label: []string{scheduleSetLabel + "=" + s.set.Name}, Recurring: true, PageSize: 1000,
	}
	for job, err := range s.client.ListJobs(ctx, members) {
		if err != nil {
			return err
		}
		if !s.declared[job.Id] {
			obsolete = append(obsolete, job)
		}
	}
	marker, err := s.get(ctx, s.markerID)
	if err != nil {
		return err
	}
	if markerVersion(marker) != s.set.Version {
		return ErrVersionConflict
	}
	for _, job := range obsolete {
		if err := s.delete(ctx, job); err != nil {
			return err
		}
	}
	return nil
}

// undo deletes the jobs that this sync created, except those that a newer one has relabelled.
func (s *scheduleSync) undo(ctx context.Context) error {
	for _, job := range s.created {
		if err := s.delete(ctx, job); err != nil && !errors.Is(err, ErrVersionConflict) {
			return err
		}
	}
	return nil
}

func (s *scheduleSync) replacement(current *carillonv1.Job, spec *carillonv1.JobSpec) *carillonv1.PutJobRequest {
	return &carillonv1.PutJobRequest{
		Id: spec.Id, Tenant: s.set.Tenant, Job: spec, ExpectedVersion: current.GetVersion(), MustNotExist: current == nil,
	}
}

// get returns nil if the job does not exist.
func (s *scheduleSync) get(ctx context.Context, id string) (*carillonv1.Job, error) {
	job, err := s.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: id, Tenant: s.set.Tenant})
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return job, err
}

func (s *scheduleSync) delete(ctx context.Context, job *carillonv1.Job) error {
	_, err := s.client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{Id: job.Id, Tenant: s.set.Tenant, ExpectedVersion: job.Version})
	if err != nil && !errors.Is(err, ErrNotFound) {
		return fmt.Errorf("delete job %q: %w", job.Id, err)
	}
	return nil
}

// markerVersion returns 0 if there is no marker, or its label is not a number.
func markerVersion(marker *carillonv1.Job) int64 {
	version, _ := strconv.ParseInt(marker.GetLabels()[scheduleVersionLabel], 10, 64)
	return version
}
