package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements UndeleteService. The state machine validates the jobs and decides what happens to each.

// concurrentShards is how many shards one call works on at a time.
const concurrentShards = 8

// Undeletes has a method for each call. It is safe for concurrent use.
type Undeletes struct {
	Level   *propose.LevelGate
	Shards  propose.Client
	Tenants backend.TenantStore
	Clock   backend.Clock
}

func (s *Undeletes) UndeleteJobs(ctx context.Context, req *carillonv1.UndeleteJobsRequest) (*carillonv1.UndeleteJobsResponse, error) {
	jobs, err := parseJobs(req)
	if err != nil {
		return nil, err
	}
	if err := s.requireOptions(ctx, jobs); err != nil {
		return nil, err
	}
	settings, err := s.Tenants.Tenant(ctx, req.Tenant)
	if err != nil && !propose.RefusedWith(err, result.NotFound) {
		return nil, err
	}
	results := make([]*carillonv1.UndeleteResult, len(jobs))
	isDeleted, err := shard.WithMap(s.Shards, func(m *shard.Map) ([]bool, error) {
		indexes := map[uint32][]int{}
		for i, job := range jobs {
			if id := m.ShardOf(job.Tenant, job.JobId); results[i] == nil { // a split repeats this function
				indexes[id] = append(indexes[id], i)
			}
		}
		return shard.Gather(ctx, slices.Sorted(maps.Keys(indexes)), concurrentShards, func(ctx context.Context, id uint32) (bool, error) {
			c := &storagev1.UndeleteJobs{}
			for _, i := range indexes[id] {
				c.Items = append(c.Items, jobs[i])
			}
			items, isDeleted, err := s.undelete(ctx, id, c, settings, req.DryRun)
			for k, item := range items {
				results[indexes[id][k]] = resultOf(c.Items[k].JobId, item)
			}
			return isDeleted, err
		})
	})
	if _, isRefused := errors.AsType[*shard.Refused](err); err != nil && !isRefused && !req.DryRun {
		return nil, shard.PartlyDone(err)
	} else if err != nil {
		return nil, err
	}
	return &carillonv1.UndeleteJobsResponse{Results: results, TenantDeleted: slices.Contains(isDeleted, true)}, nil
}

// requireOptions fails if a job comes from a backup of a higher level, and has an option that some replicas may not know.
func (s *Undeletes) requireOptions(ctx context.Context, jobs []*storagev1.SavedJob) error {
	for _, job := range jobs {
		err := s.Level.RequireOptions(ctx, job.Job.Template)
		for i := 0; err == nil && i < len(job.Executions); i++ {
			err = s.Level.RequireOptions(ctx, job.Executions[i].GetExecution().GetTemplate())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// undelete previews c, and proposes it if that can change anything, so that repeating a finished undelete adds nothing to the log.
// settings are those of the tenant in the control plane, or nil.
func (s *Undeletes) undelete(
	ctx context.Context, id uint32, c *storagev1.UndeleteJobs, tenantSettings *storagev1.TenantSettings, isDryRun bool,
) (items []result.Item, isTenantDeleted bool, err error) {
	isPending := false
	preview, err := shard.Read(ctx, s.Shards, id, false, func(r rows.Reader) (result.Result, error) {
		tenant := settings.ReadTenant(r, c.Items[0].Tenant)
		isTenantDeleted = tenant.GetDeleting() || tenant.GetDeleted() || tenantSettings.GetDeleting()
		isPending = tenant.GetVersion() < tenantSettings.GetVersion()
		if isPending {
			return awaitingSettings(c), nil
		}
		return undelete.Preview(r, c, s.Clock.NowMS()), nil
	})
	mayChange := func(item result.Item) bool {
		o := item.Undeleted.Outcome
		return o == storagev1.UndeleteOutcome_UNDELETE_OUTCOME_RESTORED || o == storagev1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY
	}
	switch {
	case err != nil:
		return nil, false, err
	case preview.Refusal != nil:
		return nil, false, &shard.Refused{Refusal: preview.Refusal}
	case isDryRun || isPending || !slices.ContainsFunc(preview.Items, mayChange):
		return preview.Items, isTenantDeleted, nil
	}
	cmd := call.NewCommand(ctx)
	cmd.UndeleteJobs = c
	items, err = s.Shards.ProposeItems(ctx, id, cmd, len(c.Items))
	return items, isTenantDeleted, err
}

// awaitingSettings is the result in a shard that lacks the tenant's latest settings. If they begin a deletion, the jobs that are present
// are about to go. Otherwise restored jobs could run without the tenant's pause and limits.
func awaitingSettings(c *storagev1.UndeleteJobs) result.Result {
	busy := result.Item{Undeleted: &storagev1.UndeleteResult{
		Outcome: storagev1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY, Reason: "the deletion or change of its tenant has not reached its shard yet",
	}}
	return result.Result{Items: slices.Repeat([]result.Item{busy}, len(c.Items))}
}

func parseJobs(req *carillonv1.UndeleteJobsRequest) (jobs []*storagev1.SavedJob, _ error) {
	var v validate.Violations
	v.Name("tenant", req.Tenant)
	seen := map[string]bool{}
	for i := 0; i < min(len(req.Jobs), bound.MaxBatch) && len(v.List) == 0; i++ {
		job, field := &storagev1.SavedJob{}, fmt.Sprintf("jobs[%d]", i)
		switch err := job.UnmarshalVT(req.Jobs[i]); {
		case err != nil || job.Job == nil:
			v.Add(field, "is not a job from a backup; use 'carillon backup undelete'")
		case job.Tenant != req.Tenant:
			v.Add(field, "belongs to another tenant")
		case seen[job.JobId]:
			v.Add(field, "has the id of an earlier job")
		}
		jobs, seen[job.JobId] = append(jobs, job), true
	}
	if !undelete.Fits(jobs...) {
		v.Add("jobs", "do not fit in one log entry; send fewer at a time")
	}
	return jobs, v.Err()
}

func resultOf(id string, item result.Item) *carillonv1.UndeleteResult {
	if item.Refusal != nil { // by one child of a split
		return &carillonv1.UndeleteResult{Id: id, Outcome: carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_REFUSED, Reason: item.Refusal.Message}
	}
	r := item.Undeleted
	return &carillonv1.UndeleteResult{
		Id: id, Outcome: carillonv1.UndeleteOutcome(r.Outcome), Reason: r.Reason, Pending: r.Pending, HeldForReview: r.HeldForReview, Copied: r.Copied,
	}
}
