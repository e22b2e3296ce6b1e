package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const (
	neverDue = 99 * 365 * 24 * time.Hour
	// maxRounds limits how often a sync makes another attempt. It does so only when another one has made progress.
	maxRounds = 30
	// undoTimeout limits the cleanup after a failure, which continues even if the caller has given up.
	undoTimeout = 5 * time.Second
)

// errOvertaken means that another sync has changed the marker.
var errOvertaken = connect.NewError(connect.CodeAborted, "another version of the set has been declared")

// scheduleSync is one call of SyncSchedules. The SDKs of version 0.5.0 follow the same protocol with single calls.
//
// A marker job that is never due stores the set's version, even if the set is empty. Each change is conditional on a read of its job, and
// the marker is checked between the two. A newer sync raises the marker first and then relabels or deletes every job, so the late changes
// of an older sync fail. Only a create can still succeed. Either the newer sync lists and prunes that job, or the older one sees the new
// marker and deletes it itself.
//
// When its time slice has ended, a request finishes the current group of jobs and returns its position as a resume token. Plans are not
// carried over, so a later request reads the jobs again before it writes them.
type scheduleSync struct {
	*Service
	req      *carillonv1.SyncSchedulesRequest
	markerID string
	declared map[string]bool
	members  []*member
	at       position
	// end is the end of the time slice.
	end time.Time
}

// member is a declared job. Only one goroutine works on it at a time.
type member struct {
	spec *carillonv1.JobSpec
	// isPlanned reports whether put is known. put is the change that the job still needs, or nil.
	isPlanned bool
	put       *carillonv1.PutJobRequest
	// created is the job if this sync has created it. mayBeCreated is set if the outcome of a create is unknown.
	created      *carillonv1.Job
	mayBeCreated bool
	warnings     []call.Warning
}

// isPending reports whether the job may still need a change.
func (m *member) isPending() bool { return !m.isPlanned || m.put != nil }

func (s *Service) SyncSchedules(ctx context.Context, req *carillonv1.SyncSchedulesRequest) (*carillonv1.SyncSchedulesResponse, error) {
	declared, err := declaredIDs(req)
	if err != nil {
		return nil, err
	}
	at, err := positionOf(req)
	if err != nil {
		return nil, err
	}
	req.Tenant = cmp.Or(req.Tenant, limits.DefaultName) // otherwise a put would take its job's tenant
	addLabels(req)
	sync := &scheduleSync{
		Service: s, req: req, markerID: markerPrefix + req.Name, declared: declared, at: at, end: time.Now().Add(s.TimeSlice),
	}
	for _, spec := range req.Jobs {
		sync.members = append(sync.members, &member{spec: spec})
	}
	defer s.Reserve(ctx, 0, 1)
	res, err := sync.run(ctx)
	if err != nil {
		sync.undoIfOvertaken(ctx)
	}
	return res, err
}

// run makes rounds until one ends without a conflict.
func (s *scheduleSync) run(ctx context.Context) (*carillonv1.SyncSchedulesResponse, error) {
	for range maxRounds {
		if res, err := s.round(ctx); !isConflict(err) {
			return res, err
		}
	}
	return nil, connect.Errorf(connect.CodeAborted, "the set keeps changing; give different declarations different versions")
}

// isConflict reports whether a conditional change failed because its job had been changed or deleted.
func isConflict(err error) bool {
	return codeOf(err) == connect.CodeAborted || codeOf(err) == connect.CodeNotFound
}

// round makes one attempt to continue from the current position.
func (s *scheduleSync) round(ctx context.Context) (*carillonv1.SyncSchedulesResponse, error) {
	marker, err := s.get(ctx, s.markerID)
	if err != nil {
		return nil, err
	}
	if stored := versionOf(marker); stored > s.req.Version {
		return &carillonv1.SyncSchedulesResponse{NewerVersion: stored}, s.undo(ctx)
	}
	if s.at.phase != phaseCheck && versionOf(marker) != s.req.Version { // the marker has been deleted for a rollback
		s.at = position{phase: phaseCheck}
	}
	if s.at.phase == phaseCheck {
		err = s.check(ctx, marker)
	}
	if err == nil && s.at.phase == phaseWrite {
		err = s.write(ctx)
	}
	if err == nil && s.at.phase == phasePrune {
		err = s.prune(ctx)
	}
	if err == nil && s.at.phase != phaseCheck && !s.req.ValidateOnly {
		err = s.checkMarker(ctx) // a later request would not know which jobs to undo
	}
	if err != nil {
		return nil, err
	}
	for _, m := range s.members {
		for _, w := range m.warnings {
			call.WarnOfState(ctx, w.Code, "schedule %s: %s", m.spec.Id, w.Message)
		}
	}
	return &carillonv1.SyncSchedulesResponse{ResumeToken: s.at.token()}, nil
}

func (s *scheduleSync) isOutOfTime() bool { return !time.Now().Before(s.end) }

// check validates the remaining jobs, and then puts the marker.
func (s *scheduleSync) check(ctx context.Context, marker *carillonv1.Job) error {
	for left := s.members[s.at.index:]; len(left) > 0; {
		width := s.reserveGroup(ctx, 0, len(left))
		if err := forEach(left[:width], func(m *member) error { return s.plan(ctx, m) }); err != nil {
			return err
		}
		left = left[width:]
		s.at.index += width
		if len(left) > 0 && s.isOutOfTime() {
			return nil
		}
	}
	if err := s.putMarker(ctx, marker); err != nil {
		return err
	}
	s.at = position{phase: phaseWrite}
	if s.req.ValidateOnly {
		s.at.phase = phaseDone
	}
	return nil
}

// write puts the remaining jobs that differ. Like forEach, it reports a conflict about a job only at the end.
func (s *scheduleSync) write(ctx context.Context) (conflict error) {
	remaining := s.members[s.at.index:]
	for left := slices.DeleteFunc(slices.Clone(remaining), func(m *member) bool { return !m.isPending() }); len(left) > 0; {
		width := s.reserveGroup(ctx, 0, len(left))
		err := s.writeGroup(ctx, left[:width])
		if err != nil && !isConflict(err) || errors.Is(err, errOvertaken) {
			return err
		}
		left, conflict = left[width:], cmp.Or(conflict, err)
		if s.isOutOfTime() {
			break
		}
	}
	switch next := slices.IndexFunc(remaining, (*member).isPending); {
	case next >= 0:
		s.at.index += next
	case s.req.Partial:
		s.at = position{phase: phaseDone}
	default:
		s.at = position{phase: phasePrune}
	}
	return conflict
}

// writeGroup puts the jobs of a group that differ. It first plans those that have no plan, and checks the marker after these reads.
func (s *scheduleSync) writeGroup(ctx context.Context, group []*member) error {
	if unplanned := slices.DeleteFunc(slices.Clone(group), func(m *member) bool { return m.isPlanned }); len(unplanned) > 0 {
		if err := forEach(unplanned, func(m *member) error { return s.plan(ctx, m) }); err != nil {
			return err
		}
		if err := s.checkMarker(ctx); err != nil {
			return err
		}
	}
	return forEach(group, func(m *member) error {
		if m.put == nil {
			return nil
		}
		res, warnings, err := s.put(ctx, m.put)
		if m.put.MustNotExist {
			m.created, m.mayBeCreated = res.GetJob(), isTemporary(err)
		}
		m.isPlanned, m.put, m.warnings = err == nil, nil, warnings
		return err
	})
}

// plan validates a job and sets its put.
func (s *scheduleSync) plan(ctx context.Context, m *member) (err error) {
	defer func() { m.isPlanned = err == nil }()
	planned, warnings, err := s.put(ctx, &carillonv1.PutJobRequest{Id: m.spec.Id, Tenant: s.req.Tenant, Job: m.spec, ValidateOnly: true})
	if err != nil {
		return err
	}
	m.put, m.warnings = nil, warnings
	// Only a real put warns that a job has finished.
	if planned.Outcome == carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED && planned.Job.State != carillonv1.JobState_JOB_STATE_EXHAUSTED {
		return nil
	}
	var current *carillonv1.Job
	if planned.Outcome != carillonv1.PutOutcome_PUT_OUTCOME_CREATED {
		if current, err = s.get(ctx, m.spec.Id); err != nil {
			return err
		}
	}
	if owner, ok := current.GetLabels()[setLabel]; ok && owner != s.req.Name {
		return connect.Errorf(connect.CodeAlreadyExists,
			"job %s belongs to schedule set %s; remove it there, or use another id", m.spec.Id, owner)
	}
	m.put = s.replacement(current, m.spec)
	return nil
}

// putMarker stores the request's version. It fails with a conflict if the marker is no longer current.
func (s *scheduleSync) putMarker(ctx context.Context, current *carillonv1.Job) error {
	spec := &carillonv1.JobSpec{
		Id: s.markerID, Queue: current.GetQueue(), Labels: map[string]string{versionLabel: strconv.FormatUint(s.req.Version, 10)},
		Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{Interval: durationpb.New(neverDue)}}},
	}
	if len(s.req.Jobs) > 0 && (current == nil || !s.req.Partial) {
		spec.Queue = s.req.Jobs[0].Queue // the token may be limited to the application's queues
	}
	put := s.replacement(current, spec)
	put.ValidateOnly = true
	planned, _, err := s.put(ctx, put)
	if err != nil || s.req.ValidateOnly || planned.Outcome == carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		return err
	}
	_, _, err = s.put(ctx, s.replacement(current, spec))
	return err
}

// checkMarker fails with a conflict unless the set is at the request's version.
func (s *scheduleSync) checkMarker(ctx context.Context) error {
	marker, err := s.get(ctx, s.markerID)
	if err == nil && versionOf(marker) != s.req.Version {
		return errOvertaken
	}
	return err
}

// prune deletes the set's jobs that are not declared, from the current page of their list on.
func (s *scheduleSync) prune(ctx context.Context) error {
	for {
		// A list has no payloads, so a full page counts as a full group.
		pageSize := limits.MaxPageSize * s.reserveGroup(ctx, 0, maxConcurrent) / maxConcurrent
		listed := s.Call(ctx, &carillonv1.ListJobsRequest{
			Tenant: s.req.Tenant, Label: []string{setLabel + "=" + s.req.Name}, Recurring: true,
			PageSize: int32(pageSize), PageToken: s.at.page,
		}, call.ForServer)
		if listed.Err != nil {
			return listed.Err
		}
		page := listed.Response.(*carillonv1.ListJobsResponse)
		if obsolete := slices.DeleteFunc(page.Jobs, func(job *carillonv1.Job) bool { return s.declared[job.Id] }); len(obsolete) > 0 {
			if err := s.checkMarker(ctx); err != nil {
				return err
			}
			if err := s.deleteAll(ctx, obsolete); err != nil {
				return err
			}
		}
		s.at.page = page.NextPageToken
		if s.at.page == "" {
			s.at.phase = phaseDone
		}
		if s.at.phase == phaseDone || s.isOutOfTime() {
			return nil
		}
	}
}

// undoIfOvertaken cleans up after a sync that has failed, because its retry would not know which jobs it has created. If the cleanup fails
// too, the next sync of the newer version prunes them.
func (s *scheduleSync) undoIfOvertaken(ctx context.Context) {
	if !slices.ContainsFunc(s.members, func(m *member) bool { return m.created != nil || m.mayBeCreated }) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if marker, err := s.get(ctx, s.markerID); err == nil && versionOf(marker) > s.req.Version {
		_ = s.undo(ctx) // the caller gets the original error
	}
}

// undo deletes the jobs that this sync created, except those that a newer one has relabelled.
func (s *scheduleSync) undo(ctx context.Context) error {
	var created []*carillonv1.Job
	for _, m := range s.members {
		if m.mayBeCreated {
			job, err := s.get(ctx, m.spec.Id)
			if err != nil {
				return err
			}
			if job.GetLabels()[setLabel] == s.req.Name && versionOf(job) == s.req.Version {
				m.created = job
			}
		}
		if m.created != nil {
			created = append(created, m.created)
		}
	}
	if err := s.deleteAll(ctx, created); !isConflict(err) {
		return err
	}
	return nil
}

// deleteAll deletes the jobs that are still at the given versions.
func (s *scheduleSync) deleteAll(ctx context.Context, jobs []*carillonv1.Job) error {
	return forEach(jobs, func(job *carillonv1.Job) error {
		err := s.Call(ctx, &carillonv1.DeleteJobRequest{Id: job.Id, Tenant: s.req.Tenant, ExpectedVersion: job.Version}, call.ForServer).Err
		if codeOf(err) == connect.CodeNotFound {
			return nil
		}
		return ofJob(job.Id, err)
	})
}

func (s *scheduleSync) replacement(current *carillonv1.Job, spec *carillonv1.JobSpec) *carillonv1.PutJobRequest {
	return &carillonv1.PutJobRequest{
		Id: spec.Id, Tenant: s.req.Tenant, Job: spec, ExpectedVersion: current.GetVersion(), MustNotExist: current == nil,
	}
}

func (s *scheduleSync) put(ctx context.Context, req *carillonv1.PutJobRequest) (*carillonv1.PutJobResponse, []call.Warning, error) {
	outcome := s.Call(ctx, req, call.ForServer)
	res, _ := outcome.Response.(*carillonv1.PutJobResponse)
	return res, outcome.Warnings, ofJob(req.Id, outcome.Err)
}

// get returns nil if the job does not exist.
func (s *scheduleSync) get(ctx context.Context, id string) (*carillonv1.Job, error) {
	outcome := s.Call(ctx, &carillonv1.GetJobRequest{Id: id, Tenant: s.req.Tenant}, call.ForServer)
	if codeOf(outcome.Err) == connect.CodeNotFound {
		return nil, nil
	}
	res, _ := outcome.Response.(*carillonv1.GetJobResponse)
	return res.GetJob(), ofJob(id, outcome.Err)
}

// ofJob adds the id of a job to an error that it has caused.
func ofJob(id string, err error) error {
	if err == nil || isTemporary(err) {
		return err
	}
	return apierror.WithPrefix(fmt.Sprintf("job %.128q: ", id), err)
}

// forEach calls do for several items at a time. It stops at the first error other than a conflict. It reports a conflict only at the
// end, so that concurrent syncs of one declaration complete it between them.
func forEach[T any](items []T, do func(T) error) (conflict error) {
	for group := range slices.Chunk(items, maxConcurrent) {
		for _, err := range concurrently(group, do) {
			if err != nil && !isConflict(err) {
				return err
			}
			conflict = cmp.Or(conflict, err)
		}
	}
	return conflict
}
