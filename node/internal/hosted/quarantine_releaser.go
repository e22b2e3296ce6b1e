package hosted

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// maxCounted limits how many of a cron job's skipped occurrences are counted. A longer range is recorded without a count.
	maxCounted = 100_000
	// countingBudget is the time after which a step is proposed with the counts that it has.
	countingBudget = 100 * time.Millisecond
	// retryDelay is the pause after a round in which a step failed.
	retryDelay = 200 * time.Millisecond
)

// localShards reads and changes the replicas on this node.
type localShards interface {
	Snapshot(shard uint32, fn func(rows.Reader) error) error
	Propose(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome
}

// QuarantineReleaser proposes the steps of the releases that have begun in the shards of a QuarantineGate. All progress is in the shards'
// rows, so a new leader simply continues.
type QuarantineReleaser struct {
	Gate     *QuarantineGate
	Local    localShards
	Calendar *schedule.Calendar
	Logger   *slog.Logger
}

// Run advances releases until ctx ends or a shard's rows cannot be read.
func (r *QuarantineReleaser) Run(ctx context.Context) error {
	for r.Gate.releasable.Wait(ctx) {
		for more := true; more && ctx.Err() == nil; {
			var err error
			if more, err = r.round(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// round proposes one step to each shard that is being released, and reports whether there was any.
func (r *QuarantineReleaser) round(ctx context.Context) (more bool, err error) {
	var steps []shard.Command
	failed := false
	for _, shardID := range r.Gate.Shards() {
		step, err := r.nextStep(shardID)
		switch {
		case errors.Is(err, store.ErrReplaced): // the shard has moved away
		case shard.IsCorrupt(err):
			failed = true // it has raised an alarm, and the release continues after a repair
		case err != nil:
			return false, fmt.Errorf("read shard %d: %w", shardID, err)
		case step != nil:
			steps = append(steps, shard.Command{Shard: shardID, Command: &storagev1.Command{ReleaseQuarantine: step}})
		}
	}
	if len(steps) == 0 {
		return failed && loop.Sleep(ctx, retryDelay) == nil, nil
	}
	for i, o := range r.Local.Propose(ctx, steps, false) {
		switch {
		case o.Err != nil:
			r.Logger.Debug("could not advance the release from quarantine; will retry", "shard", steps[i].Shard, "error", o.Err)
			failed = true
		case o.Result.Refusal != nil:
			r.Logger.Error("a step of the release from quarantine was rejected", "shard", steps[i].Shard, "reason", o.Result.Refusal.Message)
			failed = true
		}
	}
	return !failed || loop.Sleep(ctx, retryDelay) == nil, nil
}

// nextStep returns the command that continues a shard's release, or nil if none is in progress.
func (r *QuarantineReleaser) nextStep(shard uint32) (step *storagev1.ReleaseQuarantine, err error) {
	var ranges []quarantine.CronRange
	err = r.Local.Snapshot(shard, func(reader rows.Reader) error {
		if q := rows.ReadMeta(reader).GetQuarantine(); q.GetMode() != storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
			step = &storagev1.ReleaseQuarantine{Mode: q.Mode, UntilMs: q.UntilMs, Limit: quarantine.MaxReleaseStep}
			ranges = quarantine.NextCronRanges(reader, q)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	began := time.Now()
	for _, span := range ranges {
		step.CronCounts = append(step.CronCounts, countOccurrences(r.Calendar, span))
		if time.Since(began) > countingBudget {
			break
		}
	}
	return step, nil
}

// countOccurrences counts a cron job's occurrences in a range. If there are too many, or the schedule cannot be evaluated, it
// describes the range without a count, so that no job can hold up the release.
func countOccurrences(calendar *schedule.Calendar, span quarantine.CronRange) *storagev1.CronCount {
	count := &storagev1.CronCount{Tenant: span.Tenant, JobId: span.JobID}
	switch firstMS, lastMS, n, more, err := calendar.Pass(span.Cron, span.FromMS, span.ToMS, maxCounted); {
	case err != nil:
		if span.FromMS+1 < span.ToMS {
			count.FirstMs, count.LastMs = span.FromMS+1, span.ToMS
		}
	case more:
		count.FirstMs, count.LastMs = firstMS, span.ToMS
	case n > 0:
		count.FirstMs, count.LastMs, count.Count = firstMS, lastMS, n
	}
	return count
}
