package queues

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/settings"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements PauseService: it manages the rules that pause jobs by label.

// Pauses has a method for each call. It is safe for concurrent use.
type Pauses struct {
	Store backend.PauseStore
	Clock backend.Clock
}

func (s *Pauses) CreatePauseRule(
	ctx context.Context, req *carillonv1.CreatePauseRuleRequest,
) (*carillonv1.CreatePauseRuleResponse, error) {
	var v validate.Violations
	rule := parseRule(&v, req.Rule, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	if rule.Id == "" {
		rule.Id = propose.NewID()
	}
	if err := s.checkRuleLimit(ctx, rule.Id); err != nil {
		return nil, err
	}
	created, err := s.Store.PutPauseRule(ctx, rule, 0)
	pending, err := settings.Lagging(err)
	if settings.Exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.Store.PauseRule(ctx, rule.Id)
		if getErr != nil {
			return nil, getErr
		}
		if !sameRule(current, rule) {
			return nil, err
		}
		created, err = current, nil
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreatePauseRuleResponse{Rule: s.ruleOf(created), PendingShards: pending}, nil
}

// checkRuleLimit rejects a new rule if limits.MaxPauseRules already exist, or if the caller's tenants have their share of them.
// Concurrent creates can each exceed the limit by one.
func (s *Pauses) checkRuleLimit(ctx context.Context, id string) error {
	all, err := s.Store.PauseRules(ctx)
	if err != nil {
		return err
	}
	caller := guard.CallerOf(ctx).Effective
	held := len(guard.Keep(all, func(r *storagev1.PauseRule) bool {
		return caller.Allows(access.Operate, cmp.Or(r.Tenant, access.All), access.All)
	}))
	var problem string
	switch {
	case slices.ContainsFunc(all, func(r *storagev1.PauseRule) bool { return r.Id == id }):
		return nil
	case len(all) >= limits.MaxPauseRules:
		problem = fmt.Sprintf("the cluster has %d pause rules and allows no more", len(all))
	case !guard.IsClusterOperator(caller) && !call.IsWithinShare(held, len(all), limits.MaxPauseRules):
		problem = fmt.Sprintf("the tenants of %s have %d pause rules, which is their share of the cluster's %d", caller.Name, held, limits.MaxPauseRules)
	default:
		return nil
	}
	return &shard.Refused{Refusal: &result.Refusal{Code: result.FailedPrecondition, Field: "rule", Message: problem + "; delete some first"}}
}

func (s *Pauses) GetPauseRule(
	ctx context.Context, req *carillonv1.GetPauseRuleRequest,
) (*carillonv1.GetPauseRuleResponse, error) {
	var v validate.Violations
	if v.Name("id", req.Id); len(v.List) > 0 {
		return nil, v.Err()
	}
	rule, err := s.Store.PauseRule(ctx, req.Id)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetPauseRuleResponse{Rule: s.ruleOf(rule)}, nil
}

func (s *Pauses) ListPauseRules(
	ctx context.Context, req *carillonv1.ListPauseRulesRequest,
) (*carillonv1.ListPauseRulesResponse, error) {
	all, err := s.Store.PauseRules(ctx)
	if err != nil {
		return nil, err
	}
	all = guard.Keep(all, func(r *storagev1.PauseRule) bool {
		return guard.CallerOf(ctx).MayRead(cmp.Or(r.Tenant, access.All), access.Any)
	})
	id := func(r *storagev1.PauseRule) string { return r.Id }
	page, next, err := settings.Page("pauses", all, id, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListPauseRulesResponse{NextPageToken: next}
	for _, rule := range page {
		res.Rules = append(res.Rules, s.ruleOf(rule))
	}
	return res, nil
}

func (s *Pauses) DeletePauseRule(
	ctx context.Context, req *carillonv1.DeletePauseRuleRequest,
) (*carillonv1.DeletePauseRuleResponse, error) {
	var v validate.Violations
	v.Name("id", req.Id)
	resume := storagev1.CatchUp(req.ResumeRule)
	if err := v.Err(); err != nil {
		return nil, err
	}
	// The tombstone keeps the resume policy, because it may be all that a shard ever sees of the end of the pause.
	change := func(r *storagev1.PauseRule) (*storagev1.PauseRule, error) {
		gone := &storagev1.PauseRule{
			Id: r.Id, Tenant: r.Tenant, Deleted: true, CreatedMs: r.CreatedMs,
			Pause: &storagev1.Pause{Resume: r.GetPause().GetResume()},
		}
		if resume != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
			gone.Pause.Resume = resume
		}
		return gone, nil
	}
	_, err := settings.Replace(ctx, req.Id, req.ExpectedVersion, s.Store.PauseRule, s.Store.PutPauseRule, change)
	pending, err := settings.Lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeletePauseRuleResponse{PendingShards: pending}, nil
}

// parseRule validates and translates a rule.
func parseRule(v *validate.Violations, r *carillonv1.PauseRule, nowMS int64) *storagev1.PauseRule {
	if r == nil {
		v.Add("rule", "is required")
		return nil
	}
	v.OptionalName("rule.id", r.Id)
	v.OptionalName("rule.tenant", r.Tenant)
	v.Text("rule.reason", r.Reason, limits.MaxReasonBytes)
	rule := &storagev1.PauseRule{
		Id: r.Id, Tenant: r.Tenant, Reason: r.Reason,
		Pause: v.Pause("rule.", r.PausedBy, "rule.until", r.Until, r.ResumeRule, nowMS),
	}
	for _, own := range [...]struct {
		field string
		isSet bool
	}{{"rule.version", r.Version != 0}, {"rule.over", r.Over}, {"rule.create_time", r.CreateTime != nil}} {
		if own.isSet {
			v.Add(own.field, "is output only and must not be set")
		}
	}
	if len(r.Label) == 0 {
		v.Add("rule.label", "is required: at least one")
	}
	keys := map[string]bool{}
	rule.Labels = v.LabelFilters("rule.label", r.Label)
	for _, f := range rule.Labels {
		if keys[f.Key] {
			v.Add("rule.label", "has %q twice; each label key may appear only once", f.Key)
		}
		keys[f.Key] = true
	}
	slices.SortFunc(rule.Labels, func(a, b *storagev1.LabelSelector) int {
		return strings.Compare(selectorText(a), selectorText(b))
	})
	return rule
}

func selectorText(l *storagev1.LabelSelector) string {
	if l.AnyValue {
		return l.Key
	}
	return l.Key + "=" + l.Value
}

func sameRule(a, b *storagev1.PauseRule) bool {
	same := func(x, y *storagev1.LabelSelector) bool { return selectorText(x) == selectorText(y) }
	return a.Id == b.Id && a.Tenant == b.Tenant && a.Reason == b.Reason && settings.SamePause(a.Pause, b.Pause) &&
		slices.EqualFunc(a.Labels, b.Labels, same)
}

func (s *Pauses) ruleOf(r *storagev1.PauseRule) *carillonv1.PauseRule {
	out := &carillonv1.PauseRule{
		Id: r.Id, Version: r.Version, Tenant: r.Tenant, Reason: r.Reason, PausedBy: r.GetPause().GetBy(),
		Until: convert.OptionalTime(r.GetPause().GetUntilMs()), ResumeRule: carillonv1.CatchUp(r.GetPause().GetResume()),
		CreateTime: convert.OptionalTime(r.CreatedMs), Over: settings.HasPassed(r.Pause, s.Clock.NowMS()),
	}
	for _, l := range r.Labels {
		out.Label = append(out.Label, selectorText(l))
	}
	return out
}
