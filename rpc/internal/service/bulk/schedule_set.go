package bulk

import (
	"cmp"
	"context"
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
	// maxRounds limits how often a sync starts again. It does so only when another one has made progress.
	maxRounds = 30
)

// errOvertaken means that another sync has changed the marker.
var errOvertaken = connect.NewError(connect.CodeAborted, "another version of the set has been declared")

// scheduleSync is one call of SyncSchedules. The SDKs of version 0.5.0 follow the same protocol with single calls.
//
// A marker job that is never due stores the set's version, even if the set is empty. Each change is conditional on a read of its job, and
// the marker is checked between the two. A newer sync raises the marker first and then relabels or deletes every job, so the late changes
// of an older sync fail. Only a create can still succeed. Either the newer sync lists and prunes that job, or the older one sees the new
// marker and deletes it itself.
type scheduleSync struct {
	*Service
	req      *carillonv1.SyncSchedulesRequest
	markerID string
	declared map[string]bool
	members  []*member
}

// member is a declared job. Only one goroutine works on it at a time.
type member struct {
	spec *carillonv1.JobSpec
	// put is the change that the job needs, or nil.
	put *carillonv1.PutJobRequest
	// created is the job if this sync has created it.
	created  *carillonv1.Job
	warnings []call.Warning
}

func (s *Service) SyncSchedules(ctx context.Context, req *carillonv1.SyncSchedulesRequest) (*carillonv1.SyncSchedulesResponse, error) {
	declared, err := declaredIDs(req)
	if err != nil {
		return nil, err
	}
	req.Tenant = cmp.Or(req.Tenant, limits.DefaultName) // otherwise a put would take its job's tenant
	addLabels(req)
	sync := &scheduleSync{Service: s, req: req, markerID: markerPrefix + req.Name, declared: declared}
	for _, spec := range req.Jobs {
		sync.members = append(sync.members, &member{spec: spec})
	}
	token := req.ResumeToken
	for range maxRounds {
		res, err := sync.round(ctx, token)
		if !isConflict(err) {
			return res, err
		}
		token = ""
	}
	return nil, connect.Errorf(connect.CodeAborted, "the set keeps changing; give different declarations different versions")
}

// isConflict reports whether a conditional change failed because its job had been changed or deleted.
func isConflict(err error) bool {
	return codeOf(err) == connect.CodeAborted || codeOf(err) == connect.CodeNotFound
}

// round makes one attempt. With a resume token, it only continues to prune.
func (s *scheduleSync) round(ctx context.Context, token string) (*carillonv1.SyncSchedulesResponse, error) {
	marker, err := s.get(ctx, s.markerID)
	if err != nil {
		return nil, err
	}
	if stored := versionOf(marker); stored > s.req.Version {
		return &carillonv1.SyncSchedulesResponse{NewerVersion: stored}, s.undo(ctx)
	}
	res := &carillonv1.SyncSchedulesResponse{}
	if token == "" {
		if err := s.write(ctx, marker); err != nil {
			return nil, err
		}
	}
	if !s.req.ValidateOnly {
		if !s.req.Partial {
			if res.ResumeToken, err = s.prune(ctx, token); err != nil {
				return nil, err
			}
		}
		if err := s.checkMarker(ctx); err != nil {
			return nil, err
		}
	}
	for _, m := range s.members {
		for _, w := range m.warnings {
			call.WarnOfState(ctx, w.Code, "schedule %s: %s", m.spec.Id, w.Message)
		}
	}
	return res, nil
}

// write validates all jobs. Unless the request is a dry run, it then puts the marker and the jobs that differ.
func (s *scheduleSync) write(ctx context.Context, marker *carillonv1.Job) error {
	if err := forEach(s.members, func(m *member) error { return s.plan(ctx, m) }); err != nil {
		return err
	}
	if err := s.putMarker(ctx, marker); err != nil || s.req.ValidateOnly {
		return err
	}
	changed := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m.put == nil })
	return forEach(changed, func(m *member) error {
		res, warnings, err := s.put(ctx, m.put)
		if m.warnings = warnings; err == nil && m.put.MustNotExist {
			m.created = res.Job
		}
		return err
	})
}

// plan validates a job and sets its put.
func (s *scheduleSync) plan(ctx context.Context, m *member) error {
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

// prune deletes the set's jobs that are not declared, from a page of their list on. It returns the next page if it runs out of time.
func (s *scheduleSync) prune(ctx context.Context, token string) (next string, err error) {
	for end := time.Now().Add(s.TimeSlice); ; {
		listed := s.Call(ctx, &carillonv1.ListJobsRequest{
			Tenant: s.req.Tenant, Label: []string{setLabel + "=" + s.req.Name}, Recurring: true, PageSize: limits.MaxPageSize, PageToken: token,
		}, call.ForServer)
		if listed.Err != nil {
			return "", listed.Err
		}
		page := listed.Response.(*carillonv1.ListJobsResponse)
		if obsolete := slices.DeleteFunc(page.Jobs, func(job *carillonv1.Job) bool { return s.declared[job.Id] }); len(obsolete) > 0 {
			if err := s.checkMarker(ctx); err != nil {
				return "", err
			}
			if err := s.deleteAll(ctx, obsolete); err != nil {
				return "", err
			}
		}
		if token = page.NextPageToken; token == "" || !time.Now().Before(end) {
			return token, nil
		}
	}
}

// undo deletes the jobs that this sync created, except those that a newer one has relabelled.
func (s *scheduleSync) undo(ctx context.Context) error {
	var created []*carillonv1.Job
	for _, m := range s.members {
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
