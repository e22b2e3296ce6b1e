// Package undo sends the jobs of a backup to a running cluster, which restores those that it lacks. It is the client side of
// carillon backup undelete. It keeps no state between calls, because the cluster recognizes what it already has, and starts no goroutines.
//
// The package is not stable: any release may change it.
package undo

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// maxPauses is how many consecutive times Run waits for a deletion that makes no job available.
	maxPauses = 240
	pause     = 500 * time.Millisecond
	// announceAfter is the number of pauses after which Options.OnWait is called.
	announceAfter = 2
)

// Shard is one shard of a backup. What it has returned is valid only while Err returns nil.
type Shard interface {
	rows.Reader
	Err() error
}

// Cluster is the part of the API client that Run uses.
type Cluster interface {
	UndeleteJobs(context.Context, *carillonv1.UndeleteJobsRequest) (*carillonv1.UndeleteJobsResponse, error)
	// RecreateTenant creates a deleted tenant, except in a dry run. It returns false if the tenant exists or its deletion has not finished.
	RecreateTenant(ctx context.Context, tenant *carillonv1.Tenant, isDryRun bool) (bool, error)
}

// Options configure Run.
type Options struct {
	Filter *carillonv1.JobFilter
	DryRun bool
	// OnWait is called when Run begins to wait for a job. It is required.
	OnWait func(id, reason string)
}

// Report is what Run did, or in a dry run would do.
type Report struct {
	TenantRecreated bool `json:"tenantRecreated"`
	// Selected counts the backup's jobs that match the filter. It is the sum of the next six counts.
	Selected  int `json:"selected"`
	Restored  int `json:"restored"`
	Present   int `json:"present"`
	Recreated int `json:"recreated"`
	Expired   int `json:"expired"`
	// Waiting counts the jobs of a dry run whose deletion has not finished.
	Waiting int `json:"waiting"`
	// Failed counts the jobs that are missing, or lack a part of their state.
	Failed int `json:"failed"`
	// These count executions and history records, as carillonv1.UndeleteResult does.
	Pending       int `json:"pending"`
	HeldForReview int `json:"heldForReview"`
	Copied        int `json:"copied"`
	// Jobs lists those that need the operator's attention.
	Jobs []Note `json:"jobs"`
}

// Note describes one job. Its outcome is the name of the count that includes it.
type Note struct {
	ID      string `json:"id"`
	Outcome string `json:"outcome"`
	Reason  string `json:"reason"`
}

// Run restores the missing jobs of the shards. After an error, the report says how far it got.
func Run(ctx context.Context, cluster Cluster, shards []Shard, options Options) (Report, error) {
	f := &storagev1.Selection{Tenant: options.Filter.Tenant, Queue: options.Filter.Queue, IdPrefix: options.Filter.IdPrefix}
	for _, label := range options.Filter.Label {
		key, value, hasValue := strings.Cut(label, "=")
		f.Labels = append(f.Labels, &storagev1.LabelSelector{Key: key, Value: value, AnyValue: !hasValue})
	}
	s := &sender{Options: options, cluster: cluster, shards: shards, report: Report{Jobs: []Note{}}, stalled: map[string]bool{}}
	s.jobs = map[string]*progress{}
	var err error
	damage := shard.CatchCorrupt(func() {
		for i := 0; err == nil && i < len(shards); i++ {
			s.backfills = unfinishedBackfills(shards[i], f.Tenant)
			err = undelete.Save(shards[i], f, func(part *storagev1.SavedJob, omitted []string) (bool, error) {
				if err := shards[i].Err(); err != nil {
					return false, err
				}
				return s.add(ctx, part, omitted)
			})
			if err = cmp.Or(err, shards[i].Err()); err == nil {
				err = s.flush(ctx)
			}
		}
	})
	if damage != nil {
		err = fmt.Errorf("the backup is damaged: %w", damage)
	}
	return s.report, err
}

// sender is one call of Run.
type sender struct {
	Options
	cluster Cluster
	shards  []Shard
	report  Report
	// batch holds the parts that have not been sent, and jobs the progress of their jobs.
	batch []*storagev1.SavedJob
	jobs  map[string]*progress
	// stalled is the set of sequences in which a job could not be restored.
	stalled map[string]bool
	pauses  int
	// backfills holds the unfinished backfills in the current shard, by job id.
	backfills map[string][]*storagev1.Backfill
	// hasBegun is set by the first job that matches the filter.
	hasBegun bool
}

// progress collects the results of a job's parts.
type progress struct {
	held    uint32
	reason  string
	omitted []string
}

func sequenceOf(part *storagev1.SavedJob) string {
	if part.Job.Sequence == nil {
		return ""
	}
	tag, _, _ := strings.Cut(part.JobId, "}")
	return tag + "\x00" + part.Job.Queue + "\x00" + part.Job.Sequence.Key
}

// add queues a part, and returns whether the cluster needs the job's next one.
func (s *sender) add(ctx context.Context, part *storagev1.SavedJob, omitted []string) (bool, error) {
	if !s.hasBegun {
		s.hasBegun = true
		if err := s.recreateTenant(ctx, false); err != nil {
			return false, err
		}
	}
	if !undelete.Fits(append(s.batch, part)...) {
		if err := s.flush(ctx); err != nil {
			return false, err
		}
	}
	job := cmp.Or(s.jobs[part.JobId], &progress{})
	s.jobs[part.JobId], job.omitted = job, append(job.omitted, omitted...)
	switch {
	case !undelete.Fits(part):
		s.record(part, &carillonv1.UndeleteResult{Reason: "it is too large for one log entry"})
	case s.stalled[sequenceOf(part)]:
		s.record(part, &carillonv1.UndeleteResult{Reason: "an earlier job of its sequence is still missing"})
	default:
		s.batch = append(s.batch, part)
	}
	if !part.More {
		return false, nil
	}
	err := s.flush(ctx)
	return s.jobs[part.JobId] != nil, err
}

// flush sends the batch, and repeats the parts whose deletion has not finished.
func (s *sender) flush(ctx context.Context) error {
	for isRetry := false; len(s.batch) > 0; isRetry = true {
		res, err := s.send(ctx)
		if err != nil {
			return err
		}
		var busy []*storagev1.SavedJob
		for i, r := range res.Results {
			isBusy := r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY
			if isRetry && !isBusy {
				s.pauses = 0
			}
			if !isBusy || s.DryRun || s.pauses == maxPauses {
				s.record(s.batch[i], r)
			} else if busy = append(busy, s.batch[i]); len(busy) == 1 && s.pauses == announceAfter {
				s.OnWait(r.Id, r.Reason)
			}
		}
		s.report.TenantRecreated = s.report.TenantRecreated || s.DryRun && res.TenantDeleted
		if s.batch = busy; len(busy) > 0 {
			if err := s.wait(ctx, res.TenantDeleted); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *sender) send(ctx context.Context) (*carillonv1.UndeleteJobsResponse, error) {
	req := &carillonv1.UndeleteJobsRequest{Tenant: s.Filter.Tenant, DryRun: s.DryRun}
	for _, part := range s.batch {
		encoded, err := part.MarshalVT()
		if err != nil {
			return nil, fmt.Errorf("encode job %q: %w", part.JobId, err)
		}
		req.Jobs = append(req.Jobs, encoded)
	}
	res, err := s.cluster.UndeleteJobs(ctx, req)
	if err == nil && len(res.Results) != len(req.Jobs) {
		err = fmt.Errorf("the server returned %d results for %d jobs", len(res.Results), len(req.Jobs))
	}
	return res, err
}

// wait creates a deleted tenant if that is possible, and otherwise pauses.
func (s *sender) wait(ctx context.Context, isTenantDeleted bool) error {
	if isTenantDeleted && !s.report.TenantRecreated {
		if err := s.recreateTenant(ctx, true); err != nil || s.report.TenantRecreated {
			return err
		}
	}
	// A tenant's deletion always ends, however long it takes, so its pauses count only until the wait has been announced.
	if !isTenantDeleted || s.report.TenantRecreated || s.pauses <= announceAfter {
		s.pauses++
	}
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
	return ctx.Err()
}

// record counts the result of a part, and that of its job unless another part follows.
func (s *sender) record(part *storagev1.SavedJob, r *carillonv1.UndeleteResult) {
	report, job := &s.report, s.jobs[part.JobId]
	report.Pending, report.Copied = report.Pending+int(r.Pending), report.Copied+int(r.Copied)
	report.HeldForReview += int(r.HeldForReview)
	job.held, job.reason = job.held+r.HeldForReview, cmp.Or(r.Reason, job.reason)
	count := func(n *int, outcome, reason string) {
		delete(s.jobs, part.JobId)
		if *n, report.Selected = *n+1, report.Selected+1; reason != "" {
			report.Jobs = append(report.Jobs, Note{part.JobId, outcome, reason})
		}
	}
	switch isRestored := r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_RESTORED; {
	case isRestored && part.More:
	case isRestored && len(job.omitted) > 0:
		count(&report.Failed, "failed", "it is back without "+strings.Join(job.omitted, ", and without ")+rangesLeft(s.backfills[part.JobId]))
	case isRestored && job.held > 0:
		count(&report.Restored, "restored", cmp.Or(job.reason, "work that may have run is held for review"))
	case isRestored:
		count(&report.Restored, "restored", job.reason)
	case r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_PRESENT:
		count(&report.Present, "present", "")
	case r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_EXPIRED:
		count(&report.Expired, "expired", "")
	case r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_RECREATED:
		count(&report.Recreated, "recreated", "a newer job has this id, and is left alone")
	case r.Outcome == carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY && s.DryRun:
		count(&report.Waiting, "waiting", r.Reason)
	default:
		count(&report.Failed, "failed", r.Reason)
		s.stalled[sequenceOf(part)] = part.Job.Sequence != nil
	}
}
