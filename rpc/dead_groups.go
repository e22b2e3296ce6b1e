package rpc

import (
	"cmp"
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	deadGroupIDLength   = 16
	deadGroupIDAlphabet = "0123456789abcdef"
)

func (v *violations) deadGroup(field, id string) {
	if id != "" && (len(id) != deadGroupIDLength || strings.Trim(id, deadGroupIDAlphabet) != "") {
		v.add(field, "must be the id of a group of dead letters, which is %d lowercase hexadecimal digits", deadGroupIDLength)
	}
}

func (s *backlogService) groupDeadLetters(
	ctx context.Context, req *carillonv1.GroupDeadLettersRequest,
) (*carillonv1.GroupDeadLettersResponse, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("job_id", req.JobId)
	v.text("error_contains", req.ErrorContains, maxReasonBytes)
	v.deadReason("reason", req.Reason)
	v.deadGroup("group", req.Group)
	nowMS := s.clock.NowMS()
	filter := fsm.ExecutionFilter{
		Tenant: cmp.Or(req.Tenant, defaultName), Queue: req.Queue, JobID: req.JobId, Reason: storagev1.DeadReason(req.Reason),
		DeadBeforeMS: v.instant("dead_before", req.DeadBefore, nowMS), ErrorContains: req.ErrorContains, DeadGroup: req.Group,
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	if req.CountAll {
		release, err := s.countingAll.acquireForScan(ctx, "too many calls are counting all dead letters at once")
		if err != nil {
			return nil, err
		}
		defer release()
	}
	c := callerOf(ctx)
	visible := func(e *storagev1.Execution) (counted, shown bool) {
		queue := cmp.Or(e.Template.GetQueue(), access.All)
		return c.mayRead(e.Tenant, queue), c.effective.Allows(access.ReadPayloads, e.Tenant, queue)
	}
	dead, err := query.GroupDeadLetters(ctx, s.shards, filter, query.CountMode{Exact: req.CountAll}, nowMS, visible)
	if err != nil {
		return nil, err
	}
	for id, queue := range dead.LastQueues {
		c.noteQueue(id, queue)
	}
	return &carillonv1.GroupDeadLettersResponse{
		Groups: dead.Groups, Count: dead.Count, Incomplete: dead.Incomplete, DeadBefore: timeOf(dead.BeforeMS),
		OtherTenants: keep(dead.Tenants, func(t string) bool { return t != filter.Tenant && c.mayRead(t, access.All) }),
	}, nil
}
