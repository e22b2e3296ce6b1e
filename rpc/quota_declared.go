package rpc

import (
	"context"
	"fmt"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// effect is what a call must declare in order to send a command.
type effect struct {
	// quota is unspecified for a command that no call may send.
	quota   v1.CallFacts_Quota
	cancels bool
}

// effectOf classifies the commands that the API sends.
func effectOf(cmd *storagev1.Command) effect {
	switch {
	case cmd.CreateJobs != nil && !slices.ContainsFunc(cmd.CreateJobs.Items, mayCreate):
		return effect{quota: v1.CallFacts_QUOTA_NONE}
	case cmd.CreateJobs != nil, cmd.PutJob != nil, cmd.TriggerJob != nil, cmd.StartBackfill != nil:
		return effect{quota: v1.CallFacts_QUOTA_NEW_WORK}
	case cmd.Completions != nil, cmd.Heartbeats != nil, cmd.JournalWrites != nil:
		return effect{quota: v1.CallFacts_QUOTA_RUNNING_WORK}
	case cmd.Signal != nil, cmd.RequeueDead != nil, cmd.UndeleteJobs != nil, slices.ContainsFunc(cmd.UpdateJob.GetFields(), isDataField):
		return effect{quota: v1.CallFacts_QUOTA_STORED_DATA}
	case cmd.CancelExecution != nil, cmd.DeleteJob != nil, cmd.PurgeDead != nil:
		return effect{quota: v1.CallFacts_QUOTA_NONE, cancels: true}
	case cmd.UpdateJob != nil, cmd.CancelBackfill != nil, cmd.RetryExecution != nil, cmd.ReleaseQuarantine != nil:
		return effect{quota: v1.CallFacts_QUOTA_NONE}
	}
	return effect{}
}

// mayCreate is false for the item of a batch that follows a refused job of its sequence, and can only return an earlier receipt.
func mayCreate(c *storagev1.CreateJob) bool { return !c.AfterRefusal }

// taskEffects is effectOf for bulk operations.
var taskEffects = map[storagev1.TaskKind]effect{
	storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:      {quota: v1.CallFacts_QUOTA_STORED_DATA},
	storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:  {quota: v1.CallFacts_QUOTA_NONE},
	storagev1.TaskKind_TASK_KIND_PURGE_DEAD:        {quota: v1.CallFacts_QUOTA_NONE, cancels: true},
	storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS: {quota: v1.CallFacts_QUOTA_NONE, cancels: true},
	storagev1.TaskKind_TASK_KIND_DELETE_JOBS:       {quota: v1.CallFacts_QUOTA_NONE, cancels: true},
}

// checkDeclared fails if the call has not declared an effect. That is a mistake in the server, which its caller sees as an internal error.
func checkDeclared(ctx context.Context, e effect) error {
	c := call.From(ctx)
	declared := c.Facts.GetQuota()
	isCovered := e.quota == declared || e.quota == v1.CallFacts_QUOTA_NONE ||
		e.quota == v1.CallFacts_QUOTA_STORED_DATA && declared == v1.CallFacts_QUOTA_NEW_WORK
	switch {
	case c.Facts == nil:
		return nil
	case e.quota == v1.CallFacts_QUOTA_UNSPECIFIED:
		return fmt.Errorf("%s sends a command that effectOf does not classify", c.Name)
	case !isCovered:
		return fmt.Errorf("%s declares %s, but sends a command that needs %s", c.Name, declared, e.quota)
	case e.quota == v1.CallFacts_QUOTA_NEW_WORK && !c.HasTakenQuota:
		return fmt.Errorf("%s creates work without calling TakeQuota", c.Name)
	case e.cancels && !c.Facts.Cancels:
		return fmt.Errorf("%s ends executions, but does not declare that it cancels", c.Name)
	}
	return nil
}
