package rpc

import (
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A quotaGate stands between the API's handlers and the shards. It refuses the commands that do not fit what their call declares in the
// proto files, and those that would add data to existing jobs while a tenant's stored bytes are used up or a disk is below its reserve. New
// jobs and executions carry their own verdict; see backend.Admitter. It is safe for concurrent use.

// quotaBackend is what a quotaGate guards.
type quotaBackend struct {
	shard.Source
	shard.Proposer
	backend.Admitter
	backend.TaskRunner
}

// quotaGate implements shard.Proposer, backend.Admitter and backend.TaskRunner for the handlers.
type quotaGate struct {
	backend.Admitter
	next quotaBackend
	// storageFull returns why a tenant may not store more in a shard, or "".
	storageFull func(shard uint32, tenant string) string
}

// newQuotaGate returns a gate in front of b. storageFull is Options.StorageFull.
func newQuotaGate(b quotaBackend, storageFull func(shard uint32, tenant string) string) *quotaGate {
	return &quotaGate{Admitter: b.Admitter, next: b, storageFull: storageFull}
}

// TakeQuota implements backend.Admitter, and allows the call to create work.
func (g *quotaGate) TakeQuota(
	ctx context.Context, timeout time.Duration, shardID uint32, tenant string, work rows.Usage,
) (full string, done func(made bool)) {
	call.From(ctx).HasTakenQuota = true
	return g.next.TakeQuota(ctx, timeout, shardID, tenant, work)
}

// Do implements shard.Proposer.
func (g *quotaGate) Do(ctx context.Context, shardID uint32, cmd *storagev1.Command) (result.Result, error) {
	v, err := g.screen(ctx, shardID, cmd)
	if err != nil {
		return result.Result{}, err
	}
	if v.send == nil {
		return v.complete(result.Result{}), nil
	}
	result, err := g.next.Do(ctx, shardID, v.send)
	if err != nil {
		return result, err
	}
	return v.complete(result), nil
}

// DoAll implements shard.Proposer.
func (g *quotaGate) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	isRefused := func(c shard.Command) bool {
		v, err := g.screen(ctx, c.Shard, c.Command)
		return err != nil || v.send != c.Command
	}
	if !slices.ContainsFunc(cmds, isRefused) {
		return g.next.DoAll(ctx, cmds)
	}
	outcomes := make([]shard.Outcome, len(cmds))
	for i, c := range cmds {
		outcomes[i].Result, outcomes[i].Err = g.Do(ctx, c.Shard, c.Command)
	}
	return outcomes
}

// RunTask implements backend.TaskRunner.
func (g *quotaGate) RunTask(ctx context.Context, task *storagev1.StartTask) (backend.TaskProgress, error) {
	if err := checkDeclared(ctx, taskEffects[task.Kind]); err != nil {
		return backend.TaskProgress{}, err
	}
	full, err := g.taskRefusal(ctx, task)
	if err != nil {
		return backend.TaskProgress{}, err
	}
	if full != "" {
		return backend.TaskProgress{}, &shard.Refused{Refusal: refusalOf(full)}
	}
	return g.next.RunTask(ctx, task)
}

// verdict is what becomes of a command.
type verdict struct {
	// send is the command without its refused parts, or nil if none is left.
	send *storagev1.Command
	// refusal refuses the whole command. items is set instead if single creates are refused, and has nil for the others.
	refusal *result.Refusal
	items   []*result.Refusal
}

func (g *quotaGate) screen(ctx context.Context, shardID uint32, cmd *storagev1.Command) (verdict, error) {
	if err := checkDeclared(ctx, effectOf(cmd)); err != nil {
		return verdict{}, err
	}
	if slices.ContainsFunc(cmd.CreateJobs.GetItems(), mayReplaceOverQuota) {
		return g.screenCreates(ctx, shardID, cmd)
	}
	full, err := g.refusal(ctx, shardID, cmd)
	if full != "" {
		return verdict{refusal: refusalOf(full)}, err
	}
	return verdict{send: cmd}, err
}

// mayReplaceOverQuota reports whether the state machine could accept a create although it is over quota, because it creates no job.
func mayReplaceOverQuota(c *storagev1.CreateJob) bool {
	return c.DebounceKey != "" && c.OverQuota != ""
}

// screenCreates takes out the creates that would replace a job with a larger one.
func (g *quotaGate) screenCreates(ctx context.Context, shardID uint32, cmd *storagev1.Command) (verdict, error) {
	creates := cmd.CreateJobs.Items
	v, passed := verdict{items: make([]*result.Refusal, len(creates))}, make([]*storagev1.CreateJob, 0, len(creates))
	for i, c := range creates {
		if mayReplaceOverQuota(c) {
			full, err := g.refuseIf(ctx, shardID, keys.JobRef{Tenant: c.Tenant, JobID: c.JobId}, debounceGrows(c))
			if err != nil {
				return verdict{}, err
			}
			if full != "" {
				v.items[i] = refusalOf(full)
				continue
			}
		}
		passed = append(passed, c)
	}
	if len(passed) == len(creates) {
		return verdict{send: cmd}, nil
	}
	if len(passed) > 0 {
		v.send = call.NewCommand(ctx)
		v.send.CreateJobs = &storagev1.CreateJobs{Items: passed}
	}
	return v, nil
}

// complete adds the refusals to the result of v.send.
func (v verdict) complete(res result.Result) result.Result {
	if v.refusal != nil {
		return result.Result{Refusal: v.refusal}
	}
	for i, refusal := range v.items {
		if refusal != nil && i <= len(res.Items) {
			res.Items = slices.Insert(slices.Clip(res.Items), i, result.Item{Refusal: refusal})
		}
	}
	return res
}

func refusalOf(full string) *result.Refusal {
	return &result.Refusal{Code: result.ResourceExhausted, Message: full}
}
