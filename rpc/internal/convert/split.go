package convert

import (
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

var splitPhases = map[backend.SplitPhase]carillonv1.SplitPhase{
	backend.SplitPlanned:    carillonv1.SplitPhase_SPLIT_PHASE_PLANNED,
	backend.SplitCopying:    carillonv1.SplitPhase_SPLIT_PHASE_COPYING,
	backend.SplitVerifying:  carillonv1.SplitPhase_SPLIT_PHASE_VERIFYING,
	backend.SplitSealing:    carillonv1.SplitPhase_SPLIT_PHASE_SEALING,
	backend.SplitRetiring:   carillonv1.SplitPhase_SPLIT_PHASE_RETIRING,
	backend.SplitDone:       carillonv1.SplitPhase_SPLIT_PHASE_DONE,
	backend.SplitCancelling: carillonv1.SplitPhase_SPLIT_PHASE_CANCELLING,
	backend.SplitCancelled:  carillonv1.SplitPhase_SPLIT_PHASE_CANCELLED,
	backend.SplitFailed:     carillonv1.SplitPhase_SPLIT_PHASE_FAILED,
}

// Split converts the state of a split. It returns nil if there is none.
func Split(s backend.Split) *carillonv1.Split {
	if s.Phase == "" {
		return nil
	}
	return &carillonv1.Split{
		Shard: s.Parent, MapVersion: s.MapVersion, Phase: splitPhases[s.Phase], Message: s.Message,
		Children: []*carillonv1.SplitChild{
			{Shard: s.Heir, Slots: &carillonv1.SlotRange{First: uint32(s.FirstSlot), Last: uint32(s.Pivot - 1)}},
			{Shard: s.Other, Slots: &carillonv1.SlotRange{First: uint32(s.Pivot), Last: uint32(s.LastSlot)}},
		},
		CopiedPercent: uint32(s.CopiedPercent), Replicas: uint32(s.Replicas), VerifiedReplicas: uint32(s.Verified), CopyBytes: s.Bytes,
		StartTime: OptionalTime(s.StartedMS), EndTime: OptionalTime(s.EndedMS),
	}
}

// AutoSplit converts the state of automatic splits, which may be nil.
func AutoSplit(a *backend.AutoSplit) *carillonv1.AutoSplit {
	if a == nil {
		return nil
	}
	return &carillonv1.AutoSplit{
		Enabled: a.Enabled, MaxJobs: a.MaxJobs, MaxBytes: a.MaxBytes, LoosenKeyLimits: a.LoosenKeyLimits, Waiting: a.Waiting, Blocked: a.Blocked,
		NewNodeDelay: Duration(a.NewNodeDelay().Milliseconds()),
	}
}
