package queues

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	shardsettings "github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/settings"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements TenantService: it manages the settings of tenants and reports their quota usage.

// Tenants has a method for each call. It is safe for concurrent use.
type Tenants struct {
	Store backend.TenantStore
	Usage usageReader
	Clock backend.Clock
}

// usageReader is the read-only part of Admitter.
type usageReader interface {
	TenantUsage(tenant string) (usage rows.Usage, isCounting bool)
}

func (s *Tenants) CreateTenant(ctx context.Context, req *carillonv1.CreateTenantRequest) (*carillonv1.CreateTenantResponse, error) {
	var v validate.Violations
	wanted := parseTenant(&v, req.Tenant, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	created, err := s.Store.PutTenant(ctx, wanted, 0)
	pending, err := settings.Lagging(err)
	if settings.Exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.Store.Tenant(ctx, wanted.Name)
		if getErr != nil {
			return nil, getErr
		}
		if !sameTenant(current, wanted) {
			return nil, err
		}
		created, err = current, nil
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreateTenantResponse{Tenant: s.tenantOf(created), PendingShards: pending}, nil
}

func (s *Tenants) GetTenant(ctx context.Context, req *carillonv1.GetTenantRequest) (*carillonv1.GetTenantResponse, error) {
	var v validate.Violations
	if v.Name("name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	settings, err := s.Store.Tenant(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetTenantResponse{Tenant: s.tenantOf(settings)}, nil
}

func (s *Tenants) ListTenants(ctx context.Context, req *carillonv1.ListTenantsRequest) (*carillonv1.ListTenantsResponse, error) {
	all, err := s.Store.Tenants(ctx)
	if err != nil {
		return nil, err
	}
	all = guard.Keep(all, func(t *storagev1.TenantSettings) bool { return guard.CallerOf(ctx).MayRead(t.Name, access.Any) })
	name := func(t *storagev1.TenantSettings) string { return t.Name }
	page, next, err := settings.Page("tenants", all, name, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListTenantsResponse{NextPageToken: next}
	for _, settings := range page {
		res.Tenants = append(res.Tenants, s.tenantOf(settings))
	}
	return res, nil
}

func (s *Tenants) UpdateTenant(ctx context.Context, req *carillonv1.UpdateTenantRequest) (*carillonv1.UpdateTenantResponse, error) {
	var v validate.Violations
	v.Name("name", req.Name)
	patch := req.Tenant
	if patch == nil {
		v.Add("tenant", "is required")
		return nil, v.Err()
	}
	update := v.Mask("tenant", req.UpdateMask, patch.ProtoReflect())
	fields, nowMS := update.Fields, s.Clock.NowMS()
	if len(update.Paths) == 0 { // parts of a field can be validated only together with the stored ones
		parseTenantPatch(&v, patch, nowMS)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	change := func(t *storagev1.TenantSettings) (*storagev1.TenantSettings, error) {
		var v validate.Violations
		merged := &carillonv1.TenantPatch{Labels: convert.Map(t.Labels), StartRate: settings.RateOf(t.Limits.GetRate())}
		update.Overlay(merged, patch)
		values := parseTenantPatch(&v, merged, nowMS)
		t = t.CloneVT()
		for _, field := range fields {
			switch field {
			case "retention":
				t.RetentionMs = values.RetentionMs
			case "labels":
				t.Labels = values.Labels
			case "weight":
				t.Weight = values.Weight
			case "start_rate":
				t.Limits = settings.WithGeneration(values.Limits.CloneVT(), t.Limits, nowMS)
			}
		}
		t.Quota = patchedQuota(t.Quota, fields, values.Quota)
		p := pausedOfTenant(t).Patched(fields, pausedOfTenant(values), nowMS)
		t.Paused, t.PauseReason, t.Pause = p.Paused, p.Reason, p.Pause
		return t, v.Err()
	}
	get := settings.GetForUpdate(s.Store.Tenant, &storagev1.TenantSettings{Name: req.Name}, req.ExpectedVersion,
		patch.GetPaused() && slices.Contains(fields, "paused"))
	wanted, err := settings.Replace(ctx, req.Name, req.ExpectedVersion, get, s.Store.PutTenant, change)
	pending, err := settings.Lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UpdateTenantResponse{Tenant: s.tenantOf(wanted), PendingShards: pending}, nil
}

func (s *Tenants) DeleteTenant(ctx context.Context, req *carillonv1.DeleteTenantRequest) (*carillonv1.DeleteTenantResponse, error) {
	var v validate.Violations
	if v.Name("name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	progress, err := propose.AwaitTask(ctx, func(ctx context.Context) (backend.TaskProgress, error) {
		return s.Store.DeleteTenant(ctx, req.Name, settings.AnyIfZero(req.ExpectedVersion))
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteTenantResponse{Task: propose.TaskOf(progress)}, nil
}

// parseTenantPatch validates and translates the values of a patch.
func parseTenantPatch(v *validate.Violations, p *carillonv1.TenantPatch, nowMS int64) *storagev1.TenantSettings {
	return parseTenant(v, &carillonv1.Tenant{
		Name: limits.DefaultName, Paused: p.GetPaused(), PauseReason: p.GetPauseReason(), PausedBy: p.GetPausedBy(),
		PauseUntil: p.PauseUntil, ResumeRule: p.GetResumeRule(), Retention: p.Retention,
		Labels: p.Labels, Weight: p.GetWeight(), StartRate: p.StartRate, MaxPendingJobs: p.GetMaxPendingJobs(),
		MaxReadyExecutions: p.GetMaxReadyExecutions(), MaxStoredBytes: p.GetMaxStoredBytes(),
	}, nowMS)
}

// parseTenant validates and translates the settings of a tenant.
func parseTenant(v *validate.Violations, t *carillonv1.Tenant, nowMS int64) *storagev1.TenantSettings {
	if t == nil {
		v.Add("tenant", "is required")
		return nil
	}
	v.Name("tenant.name", t.Name)
	v.Text("tenant.pause_reason", t.PauseReason, limits.MaxReasonBytes)
	return &storagev1.TenantSettings{
		Name: t.Name, Paused: t.Paused, PauseReason: t.PauseReason,
		Pause:       v.Pause("tenant.", t.PausedBy, "tenant.pause_until", t.PauseUntil, t.ResumeRule, nowMS),
		RetentionMs: v.Duration("tenant.retention", t.Retention, 0, limits.MinRetention, limits.MaxRetention),
		Labels:      v.Labels("tenant.labels", t.Labels),
		Weight:      parseWeight(v, "tenant.weight", t.Weight),
		Limits:      settings.WithGeneration(settings.LimitsOrNil(&storagev1.Limits{Rate: settings.ParseRate(v, "tenant.start_rate", t.StartRate)}), nil, nowMS),
		Quota: quotaOrNil(&storagev1.Quota{
			MaxPendingJobs:     parseQuota(v, "tenant.max_pending_jobs", t.MaxPendingJobs),
			MaxReadyExecutions: parseQuota(v, "tenant.max_ready_executions", t.MaxReadyExecutions),
			MaxStoredBytes:     parseQuota(v, "tenant.max_stored_bytes", t.MaxStoredBytes),
		}),
	}
}

// parseQuota validates one of a tenant's quotas. 0 means no limit.
func parseQuota(v *validate.Violations, field string, most uint64) uint64 {
	if most > limits.MaxQuota {
		v.Add(field, "is %d; it must be 1 to %d, or 0 for no limit", most, uint64(limits.MaxQuota))
	}
	return most
}

// patchedQuota is a quota with the named figures replaced.
func patchedQuota(q *storagev1.Quota, fields []string, values *storagev1.Quota) *storagev1.Quota {
	patched := &storagev1.Quota{}
	if q != nil {
		patched = q.CloneVT()
	}
	for _, field := range fields {
		switch field {
		case "max_pending_jobs":
			patched.MaxPendingJobs = values.GetMaxPendingJobs()
		case "max_ready_executions":
			patched.MaxReadyExecutions = values.GetMaxReadyExecutions()
		case "max_stored_bytes":
			patched.MaxStoredBytes = values.GetMaxStoredBytes()
		}
	}
	return quotaOrNil(patched)
}

// quotaOrNil returns nil if q sets no limit, and q otherwise.
func quotaOrNil(q *storagev1.Quota) *storagev1.Quota {
	if q.MaxPendingJobs == 0 && q.MaxReadyExecutions == 0 && q.MaxStoredBytes == 0 {
		return nil
	}
	return q
}

func sameTenant(a, b *storagev1.TenantSettings) bool {
	return a.Name == b.Name && a.Paused == b.Paused && a.PauseReason == b.PauseReason && settings.SamePause(a.Pause, b.Pause) && a.RetentionMs == b.RetentionMs &&
		settings.SamePairs(a.Labels, b.Labels) && a.Weight == b.Weight && settings.SameLimits(a.Limits, b.Limits) && proto.Equal(a.Quota, b.Quota)
}

func (s *Tenants) tenantOf(t *storagev1.TenantSettings) *carillonv1.Tenant {
	p := pausedOfTenant(t).At(s.Clock.NowMS())
	out := &carillonv1.Tenant{
		Name: t.Name, Version: t.Version, Paused: p.Paused, PauseReason: p.Reason, Retention: convert.OptionalDuration(t.RetentionMs),
		Labels: convert.Map(t.Labels), CreateTime: convert.OptionalTime(t.CreatedMs),
		Deleting: t.Deleting, UpdateTime: convert.OptionalTime(t.UpdatedMs), Weight: t.Weight,
		StartRate: settings.RateOf(t.Limits.GetRate()), MaxPendingJobs: t.Quota.GetMaxPendingJobs(),
		MaxReadyExecutions: t.Quota.GetMaxReadyExecutions(), MaxStoredBytes: t.Quota.GetMaxStoredBytes(),
	}
	if shardsettings.QuotaOf(t) != nil {
		usage, isCounting := s.Usage.TenantUsage(t.Name)
		out.Usage = &carillonv1.TenantUsage{
			PendingJobs: uint64(max(usage.PendingJobs, 0)), ReadyExecutions: uint64(max(usage.ReadyExecutions, 0)),
			StoredBytes: uint64(max(usage.StoredBytes, 0)), Counting: isCounting,
		}
	}
	if p.Paused {
		out.PausedBy, out.PauseUntil = p.Pause.GetBy(), convert.OptionalTime(p.Pause.GetUntilMs())
		out.ResumeRule = carillonv1.CatchUp(p.Pause.GetResume())
	}
	return out
}

func pausedOfTenant(t *storagev1.TenantSettings) settings.Paused {
	return settings.Paused{Paused: t.Paused, Reason: t.PauseReason, Pause: t.Pause}
}

// parseWeight validates a tenant's fair-share weight.
func parseWeight(v *validate.Violations, field string, w uint32) uint32 {
	if w > limits.MaxShareWeight {
		v.Add(field, "must be 1 to %d, or 0 for the default of 1; got %d", limits.MaxShareWeight, w)
	}
	return w
}
