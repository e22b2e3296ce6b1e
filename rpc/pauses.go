package rpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *pauseService) createPauseRule(
	ctx context.Context, req *carillonv1.CreatePauseRuleRequest,
) (*carillonv1.CreatePauseRuleResponse, error) {
	var v violations
	rule := v.pauseRule(req.Rule, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	if rule.Id == "" {
		rule.Id = newID()
	}
	if err := s.checkRuleLimit(ctx, rule.Id); err != nil {
		return nil, err
	}
	created, err := s.store.PutPauseRule(ctx, rule, 0)
	pending, err := lagging(err)
	if exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.store.PauseRule(ctx, rule.Id)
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

// checkRuleLimit rejects a new rule if maxPauseRules already exist, or if the caller's tenants have their share of them.
// Concurrent creates can each exceed the limit by one.
func (s *pauseService) checkRuleLimit(ctx context.Context, id string) error {
	all, err := s.store.PauseRules(ctx)
	if err != nil {
		return err
	}
	caller := callerOf(ctx).effective
	held := len(keep(all, func(r *storagev1.PauseRule) bool {
		return caller.Allows(access.Operate, cmp.Or(r.Tenant, access.All), access.All)
	}))
	var problem string
	switch {
	case slices.ContainsFunc(all, func(r *storagev1.PauseRule) bool { return r.Id == id }):
		return nil
	case len(all) >= maxPauseRules:
		problem = fmt.Sprintf("the cluster has %d pause rules and allows no more", len(all))
	case !isClusterOperator(caller) && !isWithinShare(held, len(all), maxPauseRules):
		problem = fmt.Sprintf("the tenants of %s have %d pause rules, which is their share of the cluster's %d", caller.Name, held, maxPauseRules)
	default:
		return nil
	}
	return &shard.Refused{Refusal: &fsm.Refusal{Code: fsm.FailedPrecondition, Field: "rule", Message: problem + "; delete some first"}}
}

func (s *pauseService) getPauseRule(
	ctx context.Context, req *carillonv1.GetPauseRuleRequest,
) (*carillonv1.GetPauseRuleResponse, error) {
	var v violations
	if v.name("id", req.Id); len(v.list) > 0 {
		return nil, v.err()
	}
	rule, err := s.store.PauseRule(ctx, req.Id)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetPauseRuleResponse{Rule: s.ruleOf(rule)}, nil
}

func (s *pauseService) listPauseRules(
	ctx context.Context, req *carillonv1.ListPauseRulesRequest,
) (*carillonv1.ListPauseRulesResponse, error) {
	all, err := s.store.PauseRules(ctx)
	if err != nil {
		return nil, err
	}
	all = keep(all, func(r *storagev1.PauseRule) bool {
		return callerOf(ctx).mayRead(cmp.Or(r.Tenant, access.All), access.Any)
	})
	id := func(r *storagev1.PauseRule) string { return r.Id }
	page, next, err := pageOfSettings("pauses", all, id, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListPauseRulesResponse{NextPageToken: next}
	for _, rule := range page {
		res.Rules = append(res.Rules, s.ruleOf(rule))
	}
	return res, nil
}

func (s *pauseService) deletePauseRule(
	ctx context.Context, req *carillonv1.DeletePauseRuleRequest,
) (*carillonv1.DeletePauseRuleResponse, error) {
	var v violations
	v.name("id", req.Id)
	resume := v.resumeRule("resume_rule", req.ResumeRule)
	if err := v.err(); err != nil {
		return nil, err
	}
	// The tombstone keeps the resume policy, because it may be all that a shard ever sees of the end of the pause.
	change := func(r *storagev1.PauseRule) *storagev1.PauseRule {
		gone := &storagev1.PauseRule{
			Id: r.Id, Tenant: r.Tenant, Deleted: true, CreatedMs: r.CreatedMs,
			Pause: &storagev1.Pause{Resume: r.GetPause().GetResume()},
		}
		if resume != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
			gone.Pause.Resume = resume
		}
		return gone
	}
	_, err := replaceSettings(ctx, req.Id, req.ExpectedVersion, s.store.PauseRule, s.store.PutPauseRule, change)
	pending, err := lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeletePauseRuleResponse{PendingShards: pending}, nil
}

// pauseRule validates and translates a rule.
func (v *violations) pauseRule(r *carillonv1.PauseRule, nowMS int64) *storagev1.PauseRule {
	if r == nil {
		v.add("rule", "is required")
		return nil
	}
	v.optionalName("rule.id", r.Id)
	v.optionalName("rule.tenant", r.Tenant)
	v.text("rule.reason", r.Reason, maxReasonBytes)
	rule := &storagev1.PauseRule{
		Id: r.Id, Tenant: r.Tenant, Reason: r.Reason,
		Pause: v.pause("rule.", r.PausedBy, "rule.until", r.Until, r.ResumeRule, nowMS),
	}
	for _, own := range [...]struct {
		field string
		isSet bool
	}{{"rule.version", r.Version != 0}, {"rule.over", r.Over}, {"rule.create_time", r.CreateTime != nil}} {
		if own.isSet {
			v.add(own.field, "is output only and must not be set")
		}
	}
	if len(r.Label) == 0 {
		v.add("rule.label", "is required: at least one")
	}
	keys := map[string]bool{}
	for _, f := range v.labelFilters("rule.label", r.Label) {
		if keys[f.Key] {
			v.add("rule.label", "has %q twice; each label key may appear only once", f.Key)
		}
		keys[f.Key] = true
		rule.Labels = append(rule.Labels, &storagev1.LabelSelector{Key: f.Key, Value: f.Value, AnyValue: f.AnyValue})
	}
	slices.SortFunc(rule.Labels, func(a, b *storagev1.LabelSelector) int {
		return strings.Compare(selectorText(a), selectorText(b))
	})
	return rule
}

// pause validates and translates the author, end time and resume policy of a queue, tenant or rule pause.
func (v *violations) pause(
	prefix, by, untilField string, until *timestamppb.Timestamp, rule carillonv1.CatchUp, nowMS int64,
) *storagev1.Pause {
	v.text(prefix+"paused_by", by, maxByBytes)
	p := &storagev1.Pause{By: by, UntilMs: v.instant(untilField, until, nowMS), Resume: v.resumeRule(prefix+"resume_rule", rule)}
	if p.UntilMs != 0 && p.UntilMs <= nowMS {
		v.add(untilField, "is %s, which is in the past", until.AsTime().Format(time.RFC3339))
	}
	return p
}

// resumeRule translates the policy for occurrences that fall due during a pause.
func (v *violations) resumeRule(field string, rule carillonv1.CatchUp) storagev1.CatchUp {
	if _, ok := carillonv1.CatchUp_name[int32(rule)]; !ok {
		v.add(field, "is %d, which is not a valid policy", rule)
	}
	return storagev1.CatchUp(rule)
}

func selectorText(l *storagev1.LabelSelector) string {
	if l.AnyValue {
		return l.Key
	}
	return l.Key + "=" + l.Value
}

func sameRule(a, b *storagev1.PauseRule) bool {
	same := func(x, y *storagev1.LabelSelector) bool { return selectorText(x) == selectorText(y) }
	return a.Id == b.Id && a.Tenant == b.Tenant && a.Reason == b.Reason && samePause(a.Pause, b.Pause) &&
		slices.EqualFunc(a.Labels, b.Labels, same)
}

func samePause(a, b *storagev1.Pause) bool {
	return a.GetBy() == b.GetBy() && a.GetUntilMs() == b.GetUntilMs() && a.GetResume() == b.GetResume()
}

func (s *pauseService) ruleOf(r *storagev1.PauseRule) *carillonv1.PauseRule {
	out := &carillonv1.PauseRule{
		Id: r.Id, Version: r.Version, Tenant: r.Tenant, Reason: r.Reason, PausedBy: r.GetPause().GetBy(),
		Until: optionalTime(r.GetPause().GetUntilMs()), ResumeRule: carillonv1.CatchUp(r.GetPause().GetResume()),
		CreateTime: optionalTime(r.CreatedMs), Over: hasPassed(r.Pause, s.clock.NowMS()),
	}
	for _, l := range r.Labels {
		out.Label = append(out.Label, selectorText(l))
	}
	return out
}

// hasPassed reports whether a pause has an end time and has reached it.
func hasPassed(p *storagev1.Pause, nowMS int64) bool {
	return p.GetUntilMs() != 0 && p.GetUntilMs() <= nowMS
}

// paused is the pause state that queue and tenant settings have in common.
type paused struct {
	paused bool
	reason string
	pause  *storagev1.Pause
}

// at returns the effective state at nowMS, treating an expired pause as ended.
func (p paused) at(nowMS int64) paused {
	if !p.paused || hasPassed(p.pause, nowMS) {
		return paused{pause: &storagev1.Pause{Resume: p.pause.GetResume()}}
	}
	return p
}

// patched returns p with the named fields taken from patch. A new pause inherits nothing from an earlier one. An ended pause
// keeps its resume policy, which the shards apply to the occurrences that fell due.
func (p paused) patched(fields []string, patch paused, nowMS int64) paused {
	p = p.at(nowMS)
	out := paused{paused: p.paused, reason: p.reason, pause: p.pause.CloneVT()}
	if out.pause == nil {
		out.pause = &storagev1.Pause{}
	}
	if slices.Contains(fields, "paused") {
		out.paused = patch.paused
		if out.paused && !p.paused {
			out.pause = &storagev1.Pause{}
		}
	}
	for _, field := range fields {
		switch field {
		case "pause_reason":
			out.reason = patch.reason
		case "paused_by":
			out.pause.By = patch.pause.GetBy()
		case "pause_until":
			out.pause.UntilMs = patch.pause.GetUntilMs()
		case "resume_rule":
			out.pause.Resume = patch.pause.GetResume()
		}
	}
	return out.at(nowMS)
}
