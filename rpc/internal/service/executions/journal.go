package executions

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// GetJournal implements JournalService.
func (s *Service) GetJournal(ctx context.Context, req *carillonv1.GetJournalRequest) (*carillonv1.GetJournalResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	paging := reads.Paging{Token: req.PageToken, Limit: v.PageSize(req.PageSize)}
	if err := v.Err(); err != nil {
		return nil, err
	}
	page, next, err := reads.GetJournal(ctx, s.Shards, id, paging)
	if err != nil {
		return nil, explainMissing(ctx, req.Id, err)
	}
	guard.CallerOf(ctx).NoteQueue(req.Id, page.Execution.Template.GetQueue())
	return &carillonv1.GetJournalResponse{
		Entries: convert.JournalEntries(page.Entries), NextPageToken: next, TotalEntries: page.Total, PendingChildren: page.PendingChildren,
	}, nil
}

// SignalExecution implements JournalService.
func (s *Service) SignalExecution(ctx context.Context, req *carillonv1.SignalExecutionRequest) (*carillonv1.SignalExecutionResponse, error) {
	var v validate.Violations
	id, payload := v.Execution("id", req.Id), v.Data("payload", req.Payload, req.PayloadText, req.PayloadJson)
	res, err := s.signal(ctx, &v, req.Name, payload, func() (reads.Execution, error) { return reads.FindRecipient(ctx, s.Shards, id) })
	return res, explainMissing(ctx, req.Id, err)
}

// SignalJob implements JournalService.
func (s *Service) SignalJob(ctx context.Context, req *carillonv1.SignalJobRequest) (*carillonv1.SignalJobResponse, error) {
	var v validate.Violations
	job, payload := v.Job(req.Id, req.Tenant).Key(), v.Data("payload", req.Payload, req.PayloadText, req.PayloadJson)
	// The command names the execution, whose id contains the incarnation, so it cannot reach a job that is created after this read.
	find := func() (reads.Execution, error) { return reads.FindJobRecipient(ctx, s.Shards, job, req.Incarnation) }
	res, err := s.signal(ctx, &v, req.Name, payload, find)
	if err != nil {
		return nil, err
	}
	return &carillonv1.SignalJobResponse{ExecutionId: res.ExecutionId, CreateTime: res.CreateTime}, nil
}

// signal sends a signal to the execution that find returns. v has the violations that were already found in the request.
func (s *Service) signal(
	ctx context.Context, v *validate.Violations, name string, payload []byte, find func() (reads.Execution, error),
) (res *carillonv1.SignalExecutionResponse, err error) {
	v.JournalName("name", name)
	v.Size("payload", len(payload), limits.MaxResultBytes)
	if err := v.Err(); err != nil {
		return nil, err
	}
	if len(payload) > 0 && !json.Valid(payload) {
		call.Warn(ctx, "signal_not_json", "the signal is stored, but its payload is not JSON, which the SDKs' handlers expect; if the handler "+
			"fails, requeue its dead letter with --forget and the name of the wait, and then send the signal again with --payload-json")
	}
	err = propose.RetryIfMoved(func() error {
		found, err := find()
		if err == nil {
			err = guard.CallerOf(ctx).AuthorizeSignal(ctx, found.Row)
		}
		if err != nil {
			return err
		}
		id, cmd := keys.ExecutionID(found.Row), call.NewCommand(ctx)
		cmd.Signal = &storagev1.Signal{ExecutionId: id, Hint: found.Key, Name: name, Payload: payload}
		items, err := s.Shards.ProposeItems(ctx, s.Shards.ShardOf(found.Row.Tenant, found.Row.JobId), cmd, 1)
		if err != nil {
			return err
		}
		if items[0].State == storagev1.ExecutionState_EXECUTION_STATE_DEAD {
			warnOfDeadRecipient(ctx, found.Row)
		} else if !items[0].Duplicate { // an earlier wait may have received a duplicate
			warnOfOtherWait(ctx, found.Row, name)
		}
		res = &carillonv1.SignalExecutionResponse{ExecutionId: id, CreateTime: convert.Time(items[0].CreatedMS)}
		return nil
	})
	return res, err
}

func warnOfDeadRecipient(ctx context.Context, e *storagev1.Execution) {
	what, id := "is a dead letter", keys.ExecutionID(e)
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		what, id = "is a step that has failed", query.RunID(e)
	}
	call.WarnOfState(ctx, "execution_dead", "the signal is stored, but the execution %s, so its handler receives it only after a requeue: "+
		"carillon dead-letters requeue %s", what, usertext.ShellArgument(id))
}

// warnOfOtherWait warns of a signal that may be misspelt, because e waits only for others.
func warnOfOtherWait(ctx context.Context, e *storagev1.Execution, name string) {
	awaited := e.Suspension.GetSignals()
	if len(awaited) == 0 || e.Suspension.MoreSignals || slices.Contains(awaited, name) {
		return
	}
	other := "another signal"
	if guard.CallerOf(ctx).MayRead(e.Tenant, e.Template.GetQueue()) {
		if other = strconv.Quote(awaited[0]); len(awaited) > 1 {
			other += fmt.Sprintf(" or %d more", len(awaited)-1)
		}
	}
	call.WarnOfState(ctx, "signal_not_awaited", "the signal %q is stored for a later wait, but the execution is now waiting for %s; "+
		"check the spelling", name, other)
}
