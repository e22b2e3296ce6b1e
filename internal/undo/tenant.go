package undo

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// savedTenant returns the newest settings that the shards have for a tenant, which may have had none.
func savedTenant(shards []Shard, name string) (*carillonv1.Tenant, error) {
	t := &storagev1.TenantSettings{}
	for _, s := range shards {
		if other := fsm.ReadTenant(s, name); other.GetVersion() > t.Version {
			t = other
		}
		if err := s.Err(); err != nil {
			return nil, err
		}
	}
	if t.Deleting || t.Deleted {
		return nil, fmt.Errorf("tenant %q was already being deleted at the recovery point; choose an earlier one", name)
	}
	out := &carillonv1.Tenant{
		Name: name, Weight: t.Weight, Labels: map[string]string{}, MaxPendingJobs: t.Quota.GetMaxPendingJobs(),
		MaxReadyExecutions: t.Quota.GetMaxReadyExecutions(), MaxStoredBytes: t.Quota.GetMaxStoredBytes(),
	}
	for _, label := range t.Labels {
		out.Labels[label.Key] = label.Value
	}
	if t.RetentionMs != 0 {
		out.Retention = durationpb.New(time.Duration(t.RetentionMs) * time.Millisecond)
	}
	if rate := t.Limits.GetRate(); rate != nil {
		out.StartRate = &carillonv1.Rate{Starts: rate.Starts, Per: durationpb.New(time.Duration(rate.PerMs) * time.Millisecond)}
	}
	if untilMS := t.Pause.GetUntilMs(); fsm.TenantPaused(t) && (untilMS == 0 || untilMS > time.Now().UnixMilli()) {
		out.Paused, out.PauseReason, out.PausedBy, out.ResumeRule = true, t.PauseReason, t.Pause.GetBy(), carillonv1.CatchUp(t.Pause.GetResume())
		if untilMS != 0 {
			out.PauseUntil = timestamppb.New(time.UnixMilli(untilMS))
		}
	}
	return out, nil
}
