package workers

import (
	"context"
	"errors"
	"fmt"
	"math"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// ChildPreparer translates the jobs that handlers start; see jobs.Service.
type ChildPreparer interface {
	PrepareChild(ctx context.Context, parent keys.Identity, spec *carillonv1.JobSpec) (*storagev1.CreateJob, func(result.Item, error), error)
}

var errResponseFull = &shard.Unavailable{
	Reason: "the response has no space left for this entry; send the item again", RetryAfter: apierror.MovedRetryAfter,
}

var errOldWorker = errors.New("the journal has a failed step or a cancellation, which needs a worker with an SDK of version 0.5.0 or " +
	"later, or one that sets understands_failures")

// journalWrite is a valid item of a RecordJournal request.
type journalWrite struct {
	cmd    *storagev1.JournalWrite
	shard  uint32
	result *carillonv1.RecordJournalResult
	// releaseQuota is set for a child.
	releaseQuota func(result.Item, error)
}

// LoadJournal implements JournalService.
func (s *Service) LoadJournal(ctx context.Context, req *carillonv1.LoadJournalRequest) (*carillonv1.LoadJournalResponse, error) {
	var v validate.Violations
	h := s.holder(guard.CallerOf(ctx), &v, "id", req.Id, req.LeaseToken)
	if err := v.Err(); err != nil {
		return nil, err
	}
	page, next, err := reads.LoadJournal(ctx, s.Shards, h.id, h.fencing, reads.Paging{Token: req.PageToken, Limit: math.MaxInt})
	if err != nil {
		return nil, err
	}
	if page.HasNewOutcomes && !req.UnderstandsFailures {
		return nil, s.leaveToNewerWorker(ctx, req.Id, h)
	}
	page.Status.TimeMs = s.Clock.NowMS()
	return &carillonv1.LoadJournalResponse{
		Entries: convert.JournalEntries(page.Entries), NextPageToken: next, Status: convert.JournalStatus(page.Status),
	}, nil
}

// leaveToNewerWorker ends a lease as its worker would if it knew that it is too old, and returns the error for that worker. Waiting uses
// no attempts and has no time limit, because any other outcome could make a dead letter of an execution that is half done.
func (s *Service) leaveToNewerWorker(ctx context.Context, executionID string, h holder) error {
	all := []completion{{id: h.id, shard: h.shard, cmd: &storagev1.Completion{
		ExecutionId: executionID, Fencing: h.fencing, Outcome: storagev1.Outcome_OUTCOME_FAILED, Error: errOldWorker.Error(),
		WaitForUpgradeMs: limits.Horizon.Milliseconds(),
	}}}
	s.proposeCompletions(ctx, all)
	if _, isRefused := errors.AsType[*shard.Refused](all[0].err); all[0].err != nil && !isRefused { // if refused, the lease has ended
		return all[0].err
	}
	return rpcerror.Wrap(connect.CodeFailedPrecondition, fmt.Errorf("the lease has ended: %w", errOldWorker))
}

// RecordJournal implements JournalService.
func (s *Service) RecordJournal(ctx context.Context, req *carillonv1.RecordJournalRequest) (*carillonv1.RecordJournalResponse, error) {
	n := len(req.Items)
	if n < 1 || n > limits.MaxJournalItems {
		return nil, apierror.InvalidField("items", "has %d items; 1 to %d are allowed", n, limits.MaxJournalItems)
	}
	caller, now := guard.CallerOf(ctx), s.Clock.NowMS()
	res := &carillonv1.RecordJournalResponse{Results: make([]*carillonv1.RecordJournalResult, n)}
	results, writes := make([]carillonv1.RecordJournalResult, n), make([]journalWrite, 0, n)
	for i, item := range req.Items {
		res.Results[i] = &results[i]
		var v validate.Violations
		h := s.holder(caller, &v, "execution_id", item.GetExecutionId(), item.GetLeaseToken())
		w := journalWrite{cmd: parseWrite(&v, item, h.fencing, now), shard: h.shard, result: &results[i]}
		err := v.Err()
		if child := item.GetChild(); child != nil && err == nil {
			w.cmd.Child, w.releaseQuota, err = s.Children.PrepareChild(ctx, h.id, child)
		}
		if len(item.GetFailure().GetDetails()) > 0 && err == nil {
			err = s.Level.RequireLevel(ctx, bound.SafeDefaultsLevel, "recording the caught error of a step without a policy")
		}
		if err != nil {
			results[i].Error = apierror.Item(err)
			continue
		}
		writes = append(writes, w)
	}
	s.proposeWrites(ctx, writes)
	return res, nil
}

// parseWrite translates an item, except for the definition of a child.
func parseWrite(v *validate.Violations, item *carillonv1.RecordJournalItem, fencing uint64, nowMS int64) *storagev1.JournalWrite {
	w := &storagev1.JournalWrite{ExecutionId: item.GetExecutionId(), Fencing: fencing, Name: item.GetName(), HadRoom: item.GetHadRoom()}
	w.WithKeyScope, w.RecordsFailures = item.GetWithKeyScope(), item.GetRecordsFailures()
	if interruption := item.GetInterruption(); interruption != nil {
		parseInterruption(v, w, interruption)
		return w
	}
	v.JournalName("name", w.Name)
	switch run, sleep, wait := item.GetRun(), item.GetSleep(), item.GetWait(); {
	case run != nil:
		w.Kind, w.Value = storagev1.JournalKind_JOURNAL_KIND_RUN, v.Data("run.result", run.Result, run.ResultText, run.ResultJson)
		v.Size("run.result", len(w.Value), limits.MaxResultBytes)
		w.Policy, w.RunTimeUs = parsePolicy(v, "run.policy", run.Policy), parseRunTime(v, "run.run_time", run.RunTime)
	case item.GetFailure() != nil:
		parseFailure(v, w, item.GetFailure())
	case sleep != nil:
		w.Kind, w.UntilMs = storagev1.JournalKind_JOURNAL_KIND_SLEEP, v.Instant("sleep.until", sleep.Until, nowMS)
		w.DelayMs, w.HasDelay = v.Duration("sleep.duration", sleep.Duration, 0, 0, limits.Horizon), sleep.Duration != nil
		if w.HasDelay == (sleep.Until != nil) {
			v.Add("sleep", "needs exactly one of duration and until")
		}
	case wait != nil:
		w.Kind, w.Signals, w.Children = storagev1.JournalKind_JOURNAL_KIND_WAIT, wait.Signals, wait.Children
		w.DelayMs, w.HasDelay = v.Duration("wait.timeout", wait.Timeout, 0, 0, limits.Horizon), wait.Timeout != nil
		if n := len(w.Signals) + len(w.Children); n < 1 || n > bound.MaxWaitSources {
			v.Add("wait", "has %d signals and children; 1 to %d are allowed", n, bound.MaxWaitSources)
			break
		}
		v.JournalNames("wait.signals", w.Signals, bound.MaxWaitSources)
		v.JournalNames("wait.children", w.Children, bound.MaxWaitSources)
	case item.GetChild() != nil:
		w.Kind = storagev1.JournalKind_JOURNAL_KIND_CHILD
	default:
		v.Add("entry", "is required: one of run, failure, sleep, wait, child, interruption")
	}
	return w
}

func parseInterruption(v *validate.Violations, w *storagev1.JournalWrite, interruption *carillonv1.JournalInterruption) {
	w.Interrupted = interruption.Names
	if w.Name != "" {
		v.Add("name", "must be empty with interruption")
	}
	if len(w.Interrupted) == 0 {
		v.Add("interruption.names", "is required: 1 to %d names of calls", limits.MaxInterruptedNames)
	}
	v.JournalNames("interruption.names", w.Interrupted, limits.MaxInterruptedNames)
}

// proposeWrites proposes the writes and fills in their results.
func (s *Service) proposeWrites(ctx context.Context, writes []journalWrite) {
	parts := propose.Chunks(len(writes), func(i int) (propose.ChunkKey, int, bool) {
		w := writes[i].cmd
		least := max(1, len(w.Signals)+len(w.Children)) * propose.RowBytes
		if w.Child != nil {
			least = bound.LeastJobBytes
		}
		return propose.ChunkKey{Shard: writes[i].shard}, max(w.SizeVT(), least), true
	})
	space := reads.MaxJournalPageBytes // a small item can return a large stored value
	s.Shards.ProposeChunks(ctx, parts, func(c *propose.Chunk) *storagev1.Command {
		cmd := call.NewCommand(ctx)
		cmd.JournalWrites = &storagev1.JournalWrites{Items: make([]*storagev1.JournalWrite, len(c.Items))}
		for k, i := range c.Items {
			cmd.JournalWrites.Items[k] = writes[i].cmd
		}
		return cmd
	}, func(i int, item result.Item, err error) {
		w := &writes[i]
		if w.releaseQuota != nil {
			w.releaseQuota(item, err)
		}
		switch size := item.Entry.SizeVT() + item.Journal.SizeVT(); {
		case err != nil:
			w.result.Error = apierror.Item(err)
		case item.Refusal != nil && item.Refusal.Field == "lease_token":
			w.result.LeaseLost = true
		case item.Refusal != nil:
			w.result.Error = apierror.Item(apierror.FromRefusal(item.Refusal))
		case size > space:
			w.result.Error = apierror.Item(errResponseFull)
		default:
			space -= size
			w.result.Entry, w.result.Duplicate = convert.JournalEntry(item.Entry), item.Duplicate
			w.result.Status = convert.JournalStatus(item.Journal)
		}
	})
}
