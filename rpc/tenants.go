package rpc

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *tenantService) createTenant(ctx context.Context, req *carillonv1.CreateTenantRequest) (*carillonv1.CreateTenantResponse, error) {
	var v violations
	settings := v.tenant(req.Tenant, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	created, err := s.store.PutTenant(ctx, settings, 0)
	pending, err := lagging(err)
	if exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.store.Tenant(ctx, settings.Name)
		if getErr != nil {
			return nil, getErr
		}
		if !sameTenant(current, settings) {
			return nil, err
		}
		created, err = current, nil
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreateTenantResponse{Tenant: s.tenantOf(created), PendingShards: pending}, nil
}

func (s *tenantService) getTenant(ctx context.Context, req *carillonv1.GetTenantRequest) (*carillonv1.GetTenantResponse, error) {
	var v violations
	if v.name("name", req.Name); len(v.list) > 0 {
		return nil, v.err()
	}
	settings, err := s.store.Tenant(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetTenantResponse{Tenant: s.tenantOf(settings)}, nil
}

func (s *tenantService) listTenants(ctx context.Context, req *carillonv1.ListTenantsRequest) (*carillonv1.ListTenantsResponse, error) {
	all, err := s.store.Tenants(ctx)
	if err != nil {
		return nil, err
	}
	all = keep(all, func(t *storagev1.TenantSettings) bool { return callerOf(ctx).mayRead(t.Name, access.Any) })
	name := func(t *storagev1.TenantSettings) string { return t.Name }
	page, next, err := pageOfSettings("tenants", all, name, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListTenantsResponse{NextPageToken: next}
	for _, settings := range page {
		res.Tenants = append(res.Tenants, s.tenantOf(settings))
	}
	return res, nil
}

func (s *tenantService) updateTenant(ctx context.Context, req *carillonv1.UpdateTenantRequest) (*carillonv1.UpdateTenantResponse, error) {
	var v violations
	v.name("name", req.Name)
	patch := req.Tenant
	if patch == nil {
		v.add("tenant", "is required")
		return nil, v.err()
	}
	fields := v.mask("tenant", req.UpdateMask, patch.ProtoReflect())
	values := v.tenant(&carillonv1.Tenant{
		Name: defaultName, Paused: patch.GetPaused(), PauseReason: patch.GetPauseReason(), PausedBy: patch.GetPausedBy(),
		PauseUntil: patch.PauseUntil, ResumeRule: patch.GetResumeRule(), Retention: patch.Retention,
		Labels: patch.Labels, Weight: patch.GetWeight(), StartRate: patch.StartRate, MaxPendingJobs: patch.GetMaxPendingJobs(),
		MaxReadyExecutions: patch.GetMaxReadyExecutions(), MaxStoredBytes: patch.GetMaxStoredBytes(),
	}, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	nowMS := s.clock.NowMS()
	change := func(t *storagev1.TenantSettings) *storagev1.TenantSettings {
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
				t.Limits = withGeneration(values.Limits.CloneVT(), t.Limits, nowMS)
			}
		}
		t.Quota = patchedQuota(t.Quota, fields, values.Quota)
		p := pausedOfTenant(t).patched(fields, pausedOfTenant(values), nowMS)
		t.Paused, t.PauseReason, t.Pause = p.paused, p.reason, p.pause
		return t
	}
	get := getForUpdate(s.store.Tenant, &storagev1.TenantSettings{Name: req.Name}, req.ExpectedVersion,
		values.Paused && slices.Contains(fields, "paused"))
	settings, err := replaceSettings(ctx, req.Name, req.ExpectedVersion, get, s.store.PutTenant, change)
	pending, err := lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UpdateTenantResponse{Tenant: s.tenantOf(settings), PendingShards: pending}, nil
}

func (s *tenantService) deleteTenant(ctx context.Context, req *carillonv1.DeleteTenantRequest) (*carillonv1.DeleteTenantResponse, error) {
	var v violations
	if v.name("name", req.Name); len(v.list) > 0 {
		return nil, v.err()
	}
	progress, err := awaitTask(ctx, func(ctx context.Context) (backend.TaskProgress, error) {
		return s.store.DeleteTenant(ctx, req.Name, anyIfZero(req.ExpectedVersion))
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteTenantResponse{Task: taskOf(progress)}, nil
}

// tenant validates and translates the settings of a tenant.
func (v *violations) tenant(t *carillonv1.Tenant, nowMS int64) *storagev1.TenantSettings {
	if t == nil {
		v.add("tenant", "is required")
		return nil
	}
	v.name("tenant.name", t.Name)
	v.text("tenant.pause_reason", t.PauseReason, maxReasonBytes)
	return &storagev1.TenantSettings{
		Name: t.Name, Paused: t.Paused, PauseReason: t.PauseReason,
		Pause:       v.pause("tenant.", t.PausedBy, "tenant.pause_until", t.PauseUntil, t.ResumeRule, nowMS),
		RetentionMs: v.duration("tenant.retention", t.Retention, 0, minRetention, maxRetention),
		Labels:      v.labels("tenant.labels", t.Labels),
		Weight:      v.tenantWeight("tenant.weight", t.Weight),
		Limits:      withGeneration(limitsOrNil(&storagev1.Limits{Rate: v.rate("tenant.start_rate", t.StartRate)}), nil, nowMS),
		Quota: quotaOrNil(&storagev1.Quota{
			MaxPendingJobs:     v.quota("tenant.max_pending_jobs", t.MaxPendingJobs),
			MaxReadyExecutions: v.quota("tenant.max_ready_executions", t.MaxReadyExecutions),
			MaxStoredBytes:     v.quota("tenant.max_stored_bytes", t.MaxStoredBytes),
		}),
	}
}

// quota validates one of a tenant's quotas. 0 means no limit.
func (v *violations) quota(field string, most uint64) uint64 {
	if most > maxQuota {
		v.add(field, "is %d; it must be 1 to %d, or 0 for no limit", most, uint64(maxQuota))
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
	return a.Name == b.Name && a.Paused == b.Paused && a.PauseReason == b.PauseReason && samePause(a.Pause, b.Pause) && a.RetentionMs == b.RetentionMs &&
		samePairs(a.Labels, b.Labels) && a.Weight == b.Weight && sameLimits(a.Limits, b.Limits) && proto.Equal(a.Quota, b.Quota)
}

func (s *tenantService) tenantOf(t *storagev1.TenantSettings) *carillonv1.Tenant {
	p := pausedOfTenant(t).at(s.clock.NowMS())
	out := &carillonv1.Tenant{
		Name: t.Name, Version: t.Version, Paused: p.paused, PauseReason: p.reason, Retention: optionalDuration(t.RetentionMs),
		Labels: mapOf(t.Labels), CreateTime: optionalTime(t.CreatedMs),
		Deleting: t.Deleting, UpdateTime: optionalTime(t.UpdatedMs), Weight: t.Weight,
		StartRate: rateOf(t.Limits.GetRate()), MaxPendingJobs: t.Quota.GetMaxPendingJobs(),
		MaxReadyExecutions: t.Quota.GetMaxReadyExecutions(), MaxStoredBytes: t.Quota.GetMaxStoredBytes(),
	}
	if fsm.QuotaOf(t) != nil {
		usage, isCounting := s.usage.TenantUsage(t.Name)
		out.Usage = &carillonv1.TenantUsage{
			PendingJobs: uint64(max(usage.PendingJobs, 0)), ReadyExecutions: uint64(max(usage.ReadyExecutions, 0)),
			StoredBytes: uint64(max(usage.StoredBytes, 0)), Counting: isCounting,
		}
	}
	if p.paused {
		out.PausedBy, out.PauseUntil = p.pause.GetBy(), optionalTime(p.pause.GetUntilMs())
		out.ResumeRule = carillonv1.CatchUp(p.pause.GetResume())
	}
	return out
}

func pausedOfTenant(t *storagev1.TenantSettings) paused {
	return paused{t.Paused, t.PauseReason, t.Pause}
}
