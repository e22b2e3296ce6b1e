package rpc

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *queueService) createQueue(ctx context.Context, req *carillonv1.CreateQueueRequest) (*carillonv1.CreateQueueResponse, error) {
	var v violations
	settings := v.queue(req.Queue, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	if err := s.requireLevel(ctx, settings); err != nil {
		return nil, err
	}
	if req.Queue.KeyConcurrency > 0 || settings.Limits.GetKeyRate() != nil {
		s.warnOfKeyLimit(ctx)
	}
	created, err := s.store.PutQueue(ctx, settings, 0)
	pending, err := lagging(err)
	if exists(err) {
		// A retry of the same create gets the same response.
		current, getErr := s.store.Queue(ctx, settings.Name)
		if getErr != nil {
			return nil, getErr
		}
		if !sameQueue(current, settings) {
			return nil, err
		}
		created, err = current, nil
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreateQueueResponse{Queue: s.queueOf(created), PendingShards: pending}, nil
}

func (s *queueService) getQueue(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.GetQueueResponse, error) {
	var v violations
	if v.name("name", req.Name); len(v.list) > 0 {
		return nil, v.err()
	}
	if req.WithCounts {
		return s.getQueueWithCounts(ctx, req)
	}
	settings, err := s.store.Queue(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	queue := s.queueOf(settings)
	if settings.Draining {
		if queue.Backlog, err = query.DrainingBacklog(ctx, s.shards, queue.Name, query.CountMode{Stale: req.Stale, Exact: req.CountAll}); err != nil {
			return nil, err
		}
		queue.Backlog.WaitingClaims = s.claims.of(queue.Name)
	}
	return &carillonv1.GetQueueResponse{Queue: queue}, nil
}

// getQueueWithCounts returns a queue that has settings or executions, with its backlog.
func (s *queueService) getQueueWithCounts(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.GetQueueResponse, error) {
	settings, settingsErr := s.store.Queue(ctx, req.Name)
	if settingsErr != nil && !refusedWith(settingsErr, fsm.NotFound) {
		return nil, settingsErr
	}
	mode := query.CountMode{Stale: req.Stale, Exact: req.CountAll}
	counts, err := s.counts.Queue(ctx, s.shards, req.Name, mode, s.clock.NowMS())
	queue := &carillonv1.Queue{Name: req.Name}
	switch {
	case err != nil:
		return nil, err
	case settingsErr == nil:
		queue = s.queueOf(settings)
	case slices.Contains(counts.InUse(true), req.Name):
	case counts.Incomplete():
		return nil, notFound("queue %q has no settings, and a partial count found no executions in it; count_all (--count-all) counts them all", req.Name)
	default:
		return nil, settingsErr
	}
	queue.Backlog = counts.Backlog(req.Name)
	queue.Backlog.WaitingClaims = s.claims.of(req.Name)
	if queue.Draining {
		left, err := query.CountLeft(ctx, s.shards, []string{req.Name}, mode)
		if err != nil {
			return nil, err
		}
		queue.Backlog.Left = left[req.Name]
	}
	return &carillonv1.GetQueueResponse{Queue: queue}, nil
}

// listQueues lists the queues that have settings, and those with ready, running, retrying or dead executions.
func (s *queueService) listQueues(ctx context.Context, req *carillonv1.ListQueuesRequest) (*carillonv1.ListQueuesResponse, error) {
	page, err := parseNamedPage("queues", req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	stored, err := s.store.Queues(ctx)
	if err != nil {
		return nil, err
	}
	mode := query.CountMode{Stale: req.Stale, Exact: req.CountAll}
	counts, err := s.counts.Page(ctx, s.shards, page.after, page.limit+1, mode, s.clock.NowMS())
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
	left, err := query.CountLeft(ctx, s.shards, draining, mode)
	if err != nil {
		return nil, err
	}
	for _, name := range counts.InUse(req.AllStates) {
		if queues[name] == nil {
			queues[name] = &carillonv1.Queue{Name: name}
		}
	}
	res := &carillonv1.ListQueuesResponse{Incomplete: req.AllStates && counts.Incomplete()}
	last := ""
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		switch {
		case name <= page.after:
			continue
		case len(res.Queues) == page.limit, counts.Until != "" && name > counts.Until:
			res.NextPageToken = page.next(last)
			return res, nil
		case !callerOf(ctx).mayRead(access.Any, name):
			last = name
			continue
		}
		queue := queues[name]
		queue.Backlog = counts.Backlog(name)
		queue.Backlog.WaitingClaims, queue.Backlog.Left = s.claims.of(name), left[name]
		res.Queues, last = append(res.Queues, queue), name
	}
	if counts.Until != "" {
		res.NextPageToken = page.next(last)
	}
	return res, nil
}

func (s *queueService) updateQueue(ctx context.Context, req *carillonv1.UpdateQueueRequest) (*carillonv1.UpdateQueueResponse, error) {
	var v violations
	v.name("name", req.Name)
	patch := req.Queue
	if patch == nil {
		v.add("queue", "is required")
		return nil, v.err()
	}
	fields := v.mask("queue", req.UpdateMask, patch.ProtoReflect())
	values := v.queue(&carillonv1.Queue{
		Name: defaultName, Paused: patch.GetPaused(), PauseReason: patch.GetPauseReason(), PausedBy: patch.GetPausedBy(),
		PauseUntil: patch.PauseUntil, ResumeRule: patch.GetResumeRule(), Retention: patch.Retention,
		DeadRetention: patch.DeadRetention, Labels: patch.Labels, PriorityShares: patch.PriorityShares,
		Concurrency: patch.GetConcurrency(), StartRate: patch.StartRate, KeyConcurrency: patch.GetKeyConcurrency(), KeyStartRate: patch.KeyStartRate,
		Draining: patch.GetDraining(), ShedAfter: patch.ShedAfter, AttemptTimeout: patch.AttemptTimeout,
	}, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	if slices.Contains(fields, "attempt_timeout") {
		if err := s.requireLevel(ctx, values); err != nil {
			return nil, err
		}
	}
	nowMS := s.clock.NowMS()
	change := func(q *storagev1.QueueSettings) *storagev1.QueueSettings {
		return patchedQueue(q, fields, values, nowMS)
	}
	stops := values.Paused && slices.Contains(fields, "paused") || values.Draining && slices.Contains(fields, "draining")
	if stops && req.ExpectedVersion == 0 {
		s.warnIfUnused(ctx, req.Name)
	}
	if slices.Contains(fields, "key_concurrency") && values.Limits.GetKeyConcurrency() > 0 ||
		slices.Contains(fields, "key_start_rate") && values.Limits.GetKeyRate() != nil {
		s.warnOfKeyLimit(ctx)
	}
	get := getForUpdate(s.store.Queue, &storagev1.QueueSettings{Name: req.Name}, req.ExpectedVersion, stops)
	settings, err := replaceSettings(ctx, req.Name, req.ExpectedVersion, get, s.store.PutQueue, change)
	pending, err := lagging(err)
	if err != nil {
		return nil, err
	}
	return &carillonv1.UpdateQueueResponse{Queue: s.queueOf(settings), PendingShards: pending}, nil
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
		case "shed_after":
			q.ShedAfterMs = values.ShedAfterMs
		case "attempt_timeout":
			q.AttemptTimeoutMs = values.AttemptTimeoutMs
		}
	}
	q.Limits = withGeneration(limitsOrNil(limits), q.Limits, nowMS)
	p := pausedOfQueue(q).patched(fields, pausedOfQueue(values), nowMS)
	q.Paused, q.PauseReason, q.Pause = p.paused, p.reason, p.pause
	return q
}

func (s *queueService) deleteQueue(ctx context.Context, req *carillonv1.DeleteQueueRequest) (*carillonv1.DeleteQueueResponse, error) {
	var v violations
	if v.name("name", req.Name); len(v.list) > 0 {
		return nil, v.err()
	}
	pending, err := lagging(s.store.DeleteQueue(ctx, req.Name, anyIfZero(req.ExpectedVersion)))
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteQueueResponse{PendingShards: pending}, nil
}

// requireLevel refuses settings that some shard cannot apply yet.
func (s *queueService) requireLevel(ctx context.Context, q *storagev1.QueueSettings) error {
	if q.AttemptTimeoutMs == 0 {
		return nil
	}
	return s.level.require(ctx, "attempt_timeout")
}

// queue validates and translates the settings of a queue.
func (v *violations) queue(q *carillonv1.Queue, nowMS int64) *storagev1.QueueSettings {
	if q == nil {
		v.add("queue", "is required")
		return nil
	}
	v.name("queue.name", q.Name)
	v.text("queue.pause_reason", q.PauseReason, maxReasonBytes)
	return &storagev1.QueueSettings{
		Name: q.Name, Paused: q.Paused, PauseReason: q.PauseReason,
		Pause:           v.pause("queue.", q.PausedBy, "queue.pause_until", q.PauseUntil, q.ResumeRule, nowMS),
		RetentionMs:     v.duration("queue.retention", q.Retention, 0, minRetention, maxRetention),
		DeadRetentionMs: v.duration("queue.dead_retention", q.DeadRetention, 0, minRetention, maxRetention),
		Labels:          v.labels("queue.labels", q.Labels),
		Shares:          v.shares("queue.priority_shares", q.PriorityShares),
		Draining:        q.Draining,
		Limits: withGeneration(limitsOrNil(&storagev1.Limits{
			Concurrency:    v.concurrency("queue.concurrency", q.Concurrency),
			Rate:           v.rate("queue.start_rate", q.StartRate),
			KeyConcurrency: v.concurrency("queue.key_concurrency", q.KeyConcurrency),
			KeyRate:        v.rate("queue.key_start_rate", q.KeyStartRate),
		}), nil, nowMS),
		ShedAfterMs:      v.duration("queue.shed_after", q.ShedAfter, 0, minShedAfter, maxShedAfter),
		AttemptTimeoutMs: v.duration("queue.attempt_timeout", q.AttemptTimeout, 0, minAttemptTimeout, maxAttemptTimeout),
	}
}

func sameQueue(a, b *storagev1.QueueSettings) bool {
	return a.Name == b.Name && a.Paused == b.Paused && a.PauseReason == b.PauseReason && samePause(a.Pause, b.Pause) && a.RetentionMs == b.RetentionMs &&
		a.DeadRetentionMs == b.DeadRetentionMs && samePairs(a.Labels, b.Labels) && proto.Equal(a.Shares, b.Shares) &&
		a.Draining == b.Draining && a.ShedAfterMs == b.ShedAfterMs && a.AttemptTimeoutMs == b.AttemptTimeoutMs && sameLimits(a.Limits, b.Limits)
}

func samePairs(a, b []*storagev1.KeyValue) bool {
	return slices.EqualFunc(a, b, func(x, y *storagev1.KeyValue) bool { return x.Key == y.Key && x.Value == y.Value })
}

func (s *queueService) queueOf(q *storagev1.QueueSettings) *carillonv1.Queue {
	p := pausedOfQueue(q).at(s.clock.NowMS())
	out := &carillonv1.Queue{
		Name: q.Name, Version: q.Version, Paused: p.paused, PauseReason: p.reason, Retention: optionalDuration(q.RetentionMs),
		DeadRetention: optionalDuration(q.DeadRetentionMs), Labels: mapOf(q.Labels), CreateTime: optionalTime(q.CreatedMs),
		UpdateTime: optionalTime(q.UpdatedMs), PriorityShares: sharesOf(q.Shares),
		Concurrency: q.Limits.GetConcurrency(), StartRate: rateOf(q.Limits.GetRate()),
		KeyConcurrency: q.Limits.GetKeyConcurrency(), KeyStartRate: rateOf(q.Limits.GetKeyRate()),
		Draining: q.Draining, ShedAfter: optionalDuration(q.ShedAfterMs), AttemptTimeout: optionalDuration(q.AttemptTimeoutMs),
	}
	if p.paused {
		out.PausedBy, out.PauseUntil = p.pause.GetBy(), optionalTime(p.pause.GetUntilMs())
		out.ResumeRule = carillonv1.CatchUp(p.pause.GetResume())
	}
	return out
}

func pausedOfQueue(q *storagev1.QueueSettings) paused {
	return paused{q.Paused, q.PauseReason, q.Pause}
}
