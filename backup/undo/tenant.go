package undo

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// recreateTenant creates the tenant with the backup's settings, if the cluster has none. A cluster that has forgotten the deletion
// would otherwise run the jobs without their pause and limits. A tenant that had no settings is created only if the cluster refuses
// its jobs.
func (s *sender) recreateTenant(ctx context.Context, isRefused bool) (err error) {
	t := &storagev1.TenantSettings{Name: s.Filter.Tenant}
	for _, saved := range s.shards {
		if other := settings.ReadTenant(saved, t.Name); other.GetVersion() > t.Version {
			t = other
		}
		if err := saved.Err(); err != nil {
			return err
		}
	}
	switch wasDeleted := t.Deleting || t.Deleted; {
	case !isRefused && (t.Version == 0 || wasDeleted):
		return nil
	case wasDeleted:
		return fmt.Errorf("tenant %q was already being deleted at the recovery point; choose an earlier one", t.Name)
	}
	s.report.TenantRecreated, err = s.cluster.RecreateTenant(ctx, tenantOf(t), s.DryRun)
	return err
}

func tenantOf(t *storagev1.TenantSettings) *carillonv1.Tenant {
	out := &carillonv1.Tenant{
		Name: t.Name, Weight: t.Weight, Labels: map[string]string{}, MaxPendingJobs: t.Quota.GetMaxPendingJobs(),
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
	if untilMS := t.Pause.GetUntilMs(); settings.TenantPaused(t) && (untilMS == 0 || untilMS > time.Now().UnixMilli()) {
		out.Paused, out.PauseReason, out.PausedBy, out.ResumeRule = true, t.PauseReason, t.Pause.GetBy(), carillonv1.CatchUp(t.Pause.GetResume())
		if untilMS != 0 {
			out.PauseUntil = timestamppb.New(time.UnixMilli(untilMS))
		}
	}
	return out
}
