// Package queues implements QueueService: it manages the settings of queues and reports their backlog. It also implements TenantService and
// PauseService.
package queues

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/settings"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Store  backend.QueueStore
	Shards shard.Source
	Clock  backend.Clock
	Claims *backend.ClaimsWaiting
	// Workers returns the workers of every node.
	Workers func(context.Context) []backend.RosterReport
	counts  reads.QueueCounter
}

func (s *Service) CreateQueue(ctx context.Context, req *carillonv1.CreateQueueRequest) (*carillonv1.CreateQueueResponse, error) {
	var v validate.Violations
	wanted := parseQueue(&v, req.Queue, s.Clock.NowMS())
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	if reads.LimitsKeysPerShard(wanted) {
		s.warnOfKeyLimit(ctx)
	}
	created, err := s.Store.PutQueue(ctx, wanted, 0)
	pending, err := settings.Lagging(err)
	if settings.Exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.Store.Queue(ctx, wanted.Name)
		if getErr != nil {
			return nil, getErr
		}
		if r := req.Queue.Retry; r != nil && proto.Equal(current.Retry, validate.WithFormerDefaults(r)) {
			wanted.Retry = current.Retry
		}
		if !sameQueue(current, wanted) {
			return nil, err
		}
		created, err = current, nil
	}
	if err != nil {
		return nil, err
	}
	if created.ExactKeyLimits {
		s.warnOfEarlierJobs(ctx, created.Name)
	}
	return &carillonv1.CreateQueueResponse{Queue: s.queueOf(created), PendingShards: pending}, nil
}

func (s *Service) GetQueue(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.GetQueueResponse, error) {
	var v validate.Violations
	if v.Name("name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	if !guard.CallerOf(ctx).MayRead(access.All, req.Name) {
		return s.getQueueForTenants(ctx, req)
	}
	if req.WithCounts {
		return s.getQueueWithCounts(ctx, req)
	}
	settings, err := s.Store.Queue(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	queue := s.queueOf(settings)
	if settings.Draining {
		if queue.Backlog, err = reads.DrainingBacklog(ctx, s.Shards, queue.Name, reads.CountMode{Stale: req.Stale, Exact: req.CountAll}, s.Clock.NowMS()); err != nil {
			return nil, err
		}
		queue.Backlog.WaitingClaims = s.Claims.Of(queue.Name)
	}
	return &carillonv1.GetQueueResponse{Queue: queue}, nil
}

// getQueueWithCounts returns a queue that has settings, work or workers, with its backlog.
func (s *Service) getQueueWithCounts(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.GetQueueResponse, error) {
	settings, settingsErr := s.Store.Queue(ctx, req.Name)
	if settingsErr != nil && !propose.RefusedWith(settingsErr, result.NotFound) {
		return nil, settingsErr
	}
	mode := reads.CountMode{Stale: req.Stale, Exact: req.CountAll}
	counts, err := s.counts.Queue(ctx, s.Shards, req.Name, mode, s.Clock.NowMS())
	queue := &carillonv1.Queue{Name: req.Name}
	switch {
	case err != nil:
		return nil, err
	case settingsErr == nil:
		queue = s.queueOf(settings)
	case slices.Contains(counts.InUse(true), req.Name), s.isIdle(ctx, req.Name):
	case counts.Incomplete():
		return nil, apierror.NotFound("queue %q has no settings, and a partial count found no executions in it; count_all (--count-all) counts them all", req.Name)
	default:
		return nil, settingsErr
	}
	queue.Backlog = counts.Backlog(req.Name)
	queue.Backlog.WaitingClaims = s.Claims.Of(req.Name)
	if queue.Draining {
		left, err := reads.CountLeft(ctx, s.Shards, []string{req.Name}, mode, s.Clock.NowMS())
		if err != nil {
			return nil, err
		}
		queue.Backlog.Left = left[req.Name]
	}
	return &carillonv1.GetQueueResponse{Queue: queue}, nil
}

// ListQueues lists the queues that have settings, and those with ready, running, retrying or dead executions, or with waiting workers.
func (s *Service) ListQueues(ctx context.Context, req *carillonv1.ListQueuesRequest) (*carillonv1.ListQueuesResponse, error) {
	page, err := settings.ParsePage("queues", req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	stored, err := s.Store.Queues(ctx)
	if err != nil {
		return nil, err
	}
	mode := reads.CountMode{Stale: req.Stale, Exact: req.CountAll}
	caller := guard.CallerOf(ctx)
	view, err := caller.ViewOfQueues(ctx, s.Shards, req.Stale, s.Clock.NowMS())
	if err != nil {
		return nil, err
	}
	counts, err := s.countPage(ctx, page.After, page.Limit, mode)
	if err != nil {
		return nil, err
	}
	queues := map[string]*carillonv1.Queue{}
	var draining []string
	for _, settings := range stored {
		queues[settings.Name] = s.queueOf(settings)
		if settings.Draining {
			draining = append(draining, settings.Name)
		}
	}
	left, err := reads.CountLeft(ctx, s.Shards, draining, mode, s.Clock.NowMS())
	if err != nil {
		return nil, err
	}
	inUse := counts.InUse(req.AllStates)
	if req.AllStates {
		inUse = slices.Concat(inUse, s.awaitedQueues(ctx))
	}
	// A caller who is limited to some tenants must not learn of the others' work.
	inUse = guard.Keep(inUse, func(name string) bool { return caller.MayRead(access.All, name) })
	for _, name := range slices.AppendSeq(inUse, maps.Keys(view.Used)) {
		if queues[name] == nil {
			queues[name] = &carillonv1.Queue{Name: name}
		}
	}
	res := &carillonv1.ListQueuesResponse{Incomplete: req.AllStates && counts.Incomplete()}
	last := ""
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		isVisible := view.Shows(name)
		switch {
		case name <= page.After:
			continue
		case counts.Until != "" && name > counts.Until, isVisible && len(res.Queues) == page.Limit:
			res.NextPageToken = page.Next(last)
			return res, nil
		case !isVisible:
			if len(res.Queues) < page.Limit {
				last = name
			}
			continue
		}
		queue := queues[name]
		queue.Backlog = counts.Backlog(name)
		queue.Backlog.WaitingClaims, queue.Backlog.Left = s.Claims.Of(name), left[name]
		res.Queues, last = append(res.Queues, queue), name
	}
	if counts.Until != "" {
		res.NextPageToken = page.Next(last)
	}
	return res, nil
}

// countPage counts the executions for a page of ListQueues, unless the caller may see no backlog.
func (s *Service) countPage(ctx context.Context, after string, limit int, mode reads.CountMode) (*reads.QueueCounts, error) {
	switch caller := guard.CallerOf(ctx); {
	case !caller.MayRead(access.All, access.Any):
		return &reads.QueueCounts{}, nil
	case !caller.MayRead(access.All, access.All): // hidden queues must not end a small page
		limit = limits.MaxPageSize
	}
	return s.counts.Page(ctx, s.Shards, after, limit+1, mode, s.Clock.NowMS())
}

func (s *Service) UpdateQueue(ctx context.Context, req *carillonv1.UpdateQueueRequest) (*carillonv1.UpdateQueueResponse, error) {
	var v validate.Violations
	v.Name("name", req.Name)
	patch := req.Queue
	if patch == nil {
		v.Add("queue", "is required")
		return nil, v.Err()
	}
	update := v.Mask("queue", req.UpdateMask, patch.ProtoReflect())
	fields, nowMS := update.Fields, s.Clock.NowMS()
	checked := &v
	if len(update.Paths) > 0 {
		checked = &validate.Violations{} // parts of a field can be validated only together with the stored ones
	}
	parsePatch(checked, patch, nowMS)
	if err := v.Err(); err != nil {
		return nil, err
	}
	wasExact := false
	change := func(q *storagev1.QueueSettings) (*storagev1.QueueSettings, error) {
		var v validate.Violations
		values := parsePatch(&v, merge(s.queueOf(q), patch, update), nowMS)
		if err := v.Finish(ctx); err != nil {
			return nil, err
		}
		wasExact = q.ExactKeyLimits
		return patchedQueue(q, fields, values, nowMS), nil
	}
	stops := patch.GetPaused() && slices.Contains(fields, "paused") || patch.GetDraining() && slices.Contains(fields, "draining")
	if stops && req.ExpectedVersion == 0 {
		s.warnIfUnused(ctx, req.Name)
	}
	setsKeyLimit := slices.Contains(fields, "key_concurrency") && patch.GetKeyConcurrency() > 0 ||
		slices.Contains(fields, "key_start_rate") && patch.KeyStartRate != nil
	get := settings.GetForUpdate(s.Store.Queue, &storagev1.QueueSettings{Name: req.Name}, req.ExpectedVersion, stops)
	wanted, err := settings.Replace(ctx, req.Name, req.ExpectedVersion, get, s.Store.PutQueue, change)
	pending, err := settings.Lagging(err)
	if err != nil {
		return nil, err
	}
	if wanted.ExactKeyLimits && !wasExact {
		s.warnOfEarlierJobs(ctx, req.Name)
	} else if (setsKeyLimit || wasExact) && reads.LimitsKeysPerShard(wanted) {
		s.warnOfKeyLimit(ctx)
	}
	return &carillonv1.UpdateQueueResponse{Queue: s.queueOf(wanted), PendingShards: pending}, nil
}

// merge returns a patch that has the update's values, and the stored ones in the parts of its fields that it does not name.
func merge(stored *carillonv1.Queue, patch *carillonv1.QueuePatch, update validate.Update) *carillonv1.QueuePatch {
	merged := proto.CloneOf(&carillonv1.QueuePatch{
		Labels: stored.Labels, Retry: stored.Retry, PriorityShares: stored.PriorityShares, StartRate: stored.StartRate,
		KeyStartRate: stored.KeyStartRate,
	})
	// Weights and strict priority exclude each other, so choosing one of them ends the other.
	switch shares := merged.PriorityShares; {
	case update.Names("priority_shares.weights") && shares.GetStrict(),
		update.Names("priority_shares.strict") && shares.GetStrict() != patch.PriorityShares.GetStrict():
		merged.PriorityShares = nil
	}
	update.Overlay(merged, patch)
	// The stored maximum must not cap a first delay that was asked for.
	if r := merged.Retry; update.Names("retry.first_delay") && !update.Names("retry.max_delay") && r != nil &&
		r.MaxDelay.AsDuration() < r.FirstDelay.AsDuration() {
		r.MaxDelay = r.FirstDelay
	}
	return merged
}

// parsePatch validates and translates the values of a patch.
func parsePatch(v *validate.Violations, p *carillonv1.QueuePatch, nowMS int64) *storagev1.QueueSettings {
	return parseQueue(v, &carillonv1.Queue{
		Name: limits.DefaultName, Paused: p.GetPaused(), PauseReason: p.GetPauseReason(), PausedBy: p.GetPausedBy(),
		PauseUntil: p.PauseUntil, ResumeRule: p.GetResumeRule(), Retention: p.Retention,
		DeadRetention: p.DeadRetention, Labels: p.Labels, PriorityShares: p.PriorityShares,
		Concurrency: p.GetConcurrency(), StartRate: p.StartRate, KeyConcurrency: p.GetKeyConcurrency(), KeyStartRate: p.KeyStartRate,
		Draining: p.GetDraining(), ShedAfter: p.ShedAfter, AttemptTimeout: p.AttemptTimeout, Retry: p.Retry,
		ExactKeyLimits: p.GetExactKeyLimits(),
	}, nowMS)
}

// patchedQueue returns a copy of q with the named fields taken from values.
func patchedQueue(q *storagev1.QueueSettings, fields []string, values *storagev1.QueueSettings, nowMS int64) *storagev1.QueueSettings {
	q = q.CloneVT()
	limits := &storagev1.Limits{}
	if q.Limits != nil {
		limits = q.Limits.CloneVT()
	}
	for _, field := range fields {
		switch field {
		case "retention":
			q.RetentionMs = values.RetentionMs
		case "dead_retention":
			q.DeadRetentionMs = values.DeadRetentionMs
		case "labels":
			q.Labels = values.Labels
		case "priority_shares":
			q.Shares = values.Shares
		case "draining":
			q.Draining = values.Draining
		case "concurrency":
			limits.Concurrency = values.Limits.GetConcurrency()
		case "start_rate":
			limits.Rate = values.Limits.GetRate()
		case "key_concurrency":
			limits.KeyConcurrency = values.Limits.GetKeyConcurrency()
		case "key_start_rate":
			limits.KeyRate = values.Limits.GetKeyRate()
		case "exact_key_limits":
			q.ExactKeyLimits = values.ExactKeyLimits
		case "shed_after":
			q.ShedAfterMs = values.ShedAfterMs
		case "attempt_timeout":
			q.AttemptTimeoutMs = values.AttemptTimeoutMs
		case "retry":
			q.Retry = values.Retry
		}
	}
	q.Limits = settings.WithGeneration(settings.LimitsOrNil(limits), q.Limits, nowMS)
	p := pausedOfQueue(q).Patched(fields, pausedOfQueue(values), nowMS)
	q.Paused, q.PauseReason, q.Pause = p.Paused, p.Reason, p.Pause
	return q
}

func (s *Service) DeleteQueue(ctx context.Context, req *carillonv1.DeleteQueueRequest) (*carillonv1.DeleteQueueResponse, error) {
	var v validate.Violations
	if v.Name("name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	// The deletion is conditional on the version that was read, so that it cannot undo a concurrent pause.
	checkActive := func(q *storagev1.QueueSettings) (*storagev1.QueueSettings, error) {
		if pausedOfQueue(q).At(s.Clock.NowMS()).Paused {
			return nil, &shard.Refused{Refusal: &result.Refusal{Code: result.FailedPrecondition, Message: fmt.Sprintf(
				"queue %q is paused, and deleting its settings would start its work; resume it first (carillon queues resume)", q.Name)}}
		}
		return q, nil
	}
	remove := func(ctx context.Context, q *storagev1.QueueSettings, version uint64) (*storagev1.QueueSettings, error) {
		return q, s.Store.DeleteQueue(ctx, q.Name, version)
	}
	_, err := settings.Replace(ctx, req.Name, req.ExpectedVersion, s.Store.Queue, remove, checkActive)
	pending, err := settings.Lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteQueueResponse{PendingShards: pending}, nil
}

// parseRetry translates a queue's retry policy, which may be nil.
func parseRetry(v *validate.Violations, r *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	if r == nil {
		return nil
	}
	return validate.WithSafeDefaults(v.Retry("queue.retry", r), r)
}

// parseQueue validates and translates the settings of a queue.
func parseQueue(v *validate.Violations, q *carillonv1.Queue, nowMS int64) *storagev1.QueueSettings {
	if q == nil {
		v.Add("queue", "is required")
		return nil
	}
	v.Name("queue.name", q.Name)
	v.Text("queue.pause_reason", q.PauseReason, limits.MaxReasonBytes)
	return &storagev1.QueueSettings{
		Name: q.Name, Paused: q.Paused, PauseReason: q.PauseReason,
		Pause:           v.Pause("queue.", q.PausedBy, "queue.pause_until", q.PauseUntil, q.ResumeRule, nowMS),
		RetentionMs:     v.Duration("queue.retention", q.Retention, 0, limits.MinRetention, limits.MaxRetention),
		DeadRetentionMs: v.Duration("queue.dead_retention", q.DeadRetention, 0, limits.MinRetention, limits.MaxRetention),
		Labels:          v.Labels("queue.labels", q.Labels),
		Shares:          parseShares(v, "queue.priority_shares", q.PriorityShares),
		Draining:        q.Draining,
		Limits: settings.WithGeneration(settings.LimitsOrNil(&storagev1.Limits{
			Concurrency:    settings.ParseConcurrency(v, "queue.concurrency", q.Concurrency),
			Rate:           settings.ParseRate(v, "queue.start_rate", q.StartRate),
			KeyConcurrency: settings.ParseConcurrency(v, "queue.key_concurrency", q.KeyConcurrency),
			KeyRate:        settings.ParseRate(v, "queue.key_start_rate", q.KeyStartRate),
		}), nil, nowMS),
		ShedAfterMs:      v.Duration("queue.shed_after", q.ShedAfter, 0, limits.MinShedAfter, limits.MaxShedAfter),
		AttemptTimeoutMs: v.Duration("queue.attempt_timeout", q.AttemptTimeout, 0, joboption.AttemptTimeout.Duration.Min, joboption.AttemptTimeout.Duration.Max),
		Retry:            parseRetry(v, q.Retry),
		ExactKeyLimits:   q.ExactKeyLimits,
	}
}

func sameQueue(a, b *storagev1.QueueSettings) bool {
	return a.Name == b.Name && a.Paused == b.Paused && a.PauseReason == b.PauseReason && settings.SamePause(a.Pause, b.Pause) && a.RetentionMs == b.RetentionMs &&
		a.DeadRetentionMs == b.DeadRetentionMs && settings.SamePairs(a.Labels, b.Labels) && proto.Equal(a.Shares, b.Shares) &&
		a.Draining == b.Draining && a.ShedAfterMs == b.ShedAfterMs && a.AttemptTimeoutMs == b.AttemptTimeoutMs && settings.SameLimits(a.Limits, b.Limits) &&
		proto.Equal(a.Retry, b.Retry) && a.ExactKeyLimits == b.ExactKeyLimits
}

func (s *Service) queueOf(q *storagev1.QueueSettings) *carillonv1.Queue {
	p := pausedOfQueue(q).At(s.Clock.NowMS())
	out := &carillonv1.Queue{
		Name: q.Name, Version: q.Version, Paused: p.Paused, PauseReason: p.Reason, Retention: convert.OptionalDuration(q.RetentionMs),
		DeadRetention: convert.OptionalDuration(q.DeadRetentionMs), Labels: convert.Map(q.Labels), CreateTime: convert.OptionalTime(q.CreatedMs),
		UpdateTime: convert.OptionalTime(q.UpdatedMs), PriorityShares: sharesOf(q.Shares),
		Concurrency: q.Limits.GetConcurrency(), StartRate: settings.RateOf(q.Limits.GetRate()),
		KeyConcurrency: q.Limits.GetKeyConcurrency(), KeyStartRate: settings.RateOf(q.Limits.GetKeyRate()),
		Draining: q.Draining, ShedAfter: convert.OptionalDuration(q.ShedAfterMs), AttemptTimeout: convert.OptionalDuration(q.AttemptTimeoutMs),
		Retry: convert.Retry(q.Retry), ExactKeyLimits: q.ExactKeyLimits,
	}
	if p.Paused {
		out.PausedBy, out.PauseUntil = p.Pause.GetBy(), convert.OptionalTime(p.Pause.GetUntilMs())
		out.ResumeRule = carillonv1.CatchUp(p.Pause.GetResume())
	}
	return out
}

func pausedOfQueue(q *storagev1.QueueSettings) settings.Paused {
	return settings.Paused{Paused: q.Paused, Reason: q.PauseReason, Pause: q.Pause}
}
