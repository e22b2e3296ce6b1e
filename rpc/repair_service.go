package rpc

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// repairAuditTimeout limits the wait for the audit record of one step.
const repairAuditTimeout = 10 * time.Second

// repairService implements RepairService.
type repairService struct{ repairer backend.Repairer }

func (s *repairService) planRepair(ctx context.Context, req *carillonv1.PlanRepairRequest) (*carillonv1.PlanRepairResponse, error) {
	var v violations
	if n := len(req.Shards); n > maxVerified {
		v.add("shards", "has %d; at most %d are allowed", n, maxVerified)
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	plans, err := s.repairer.PlanRepair(ctx, slices.Compact(slices.Sorted(slices.Values(req.Shards))))
	if err != nil {
		return nil, err
	}
	return &carillonv1.PlanRepairResponse{Shards: plans}, nil
}

func (s *repairService) applyRepair(ctx context.Context, req *carillonv1.ApplyRepairRequest) (*carillonv1.ApplyRepairResponse, error) {
	var v violations
	if req.Shard == 0 {
		v.add("shard", "is required; shards are numbered from 1")
	}
	discard := v.rowKeys("discard_rows", req.DiscardRows)
	if err := v.err(); err != nil {
		return nil, err
	}
	result, err := s.repairer.ApplyRepair(ctx, req.Shard, discard, func(step *carillonv1.RepairStep) { auditRepairStep(ctx, step) })
	if err != nil {
		return nil, err
	}
	return &carillonv1.ApplyRepairResponse{Shard: result}, nil
}

// rowKeys decodes hexadecimal keys, and removes duplicates.
func (v *violations) rowKeys(field string, rows []string) (keys [][]byte) {
	if len(rows) > fsm.MaxRepairRows {
		v.add(field, "has %d; at most %d are allowed", len(rows), fsm.MaxRepairRows)
		return nil
	}
	for i, row := range rows {
		key, err := hex.DecodeString(row)
		if err != nil || len(key) == 0 {
			v.add(fmt.Sprintf("%s[%d]", field, i), "is not the hexadecimal row of a loss")
		}
		keys = append(keys, key)
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// auditRepairStep adds a record of one step to that of the call, which was written before anything was known. The step has taken
// effect, so it is recorded even if the caller has gone, and a failure to record it does not stop the repair.
func auditRepairStep(ctx context.Context, step *carillonv1.RepairStep) {
	c := callerOf(ctx)
	action := c.action(access.CategoryRecovery)
	action.Detail = step.Description
	if step.Rows > 0 {
		action.Detail += fmt.Sprintf("; rows=%d", step.Rows)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), repairAuditTimeout)
	defer cancel()
	if err := c.guard.audit.Record(ctx, action, access.OutcomeOK); err != nil && !errors.Is(err, access.ErrAuditNotReady) {
		c.guard.log.Warn("a step of a repair is missing from the audit log", "step", action.Detail, "request_id", c.call.requestID, "error", err)
	}
}
