package cluster

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements RepairService: it plans and applies repairs of what a verification has found.

// Repairs has a method for each call. It is safe for concurrent use.
type Repairs struct{ Repairer backend.Repairer }

func (s *Repairs) PlanRepair(ctx context.Context, req *carillonv1.PlanRepairRequest) (*carillonv1.PlanRepairResponse, error) {
	var v validate.Violations
	if n := len(req.Shards); n > limits.MaxVerified {
		v.Add("shards", "has %d; at most %d are allowed", n, limits.MaxVerified)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	plans, err := s.Repairer.PlanRepair(ctx, slices.Compact(slices.Sorted(slices.Values(req.Shards))))
	if err != nil {
		return nil, err
	}
	return &carillonv1.PlanRepairResponse{Shards: plans}, nil
}

func (s *Repairs) ApplyRepair(ctx context.Context, req *carillonv1.ApplyRepairRequest) (*carillonv1.ApplyRepairResponse, error) {
	var v validate.Violations
	if req.Shard == 0 {
		v.Add("shard", "is required; shards are numbered from 1")
	}
	discard := parseRowKeys(&v, "discard_rows", req.DiscardRows)
	if err := v.Err(); err != nil {
		return nil, err
	}
	result, err := s.Repairer.ApplyRepair(ctx, req.Shard, discard, func(step *carillonv1.RepairStep) { guard.AuditRepairStep(ctx, step) })
	if err != nil {
		return nil, err
	}
	return &carillonv1.ApplyRepairResponse{Shard: result}, nil
}

// parseRowKeys decodes hexadecimal keys, and removes duplicates.
func parseRowKeys(v *validate.Violations, field string, rows []string) (keys [][]byte) {
	if len(rows) > bound.MaxRepairRows {
		v.Add(field, "has %d; at most %d are allowed", len(rows), bound.MaxRepairRows)
		return nil
	}
	for i, row := range rows {
		key, err := hex.DecodeString(row)
		if err != nil || len(key) == 0 {
			v.Add(fmt.Sprintf("%s[%d]", field, i), "is not the hexadecimal row of a loss")
		}
		keys = append(keys, key)
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}
