package rpc

import (
	"context"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxShardWindow bounds how many shards a list reads at once.
const maxShardWindow = 16

// shardPage holds one shard's items from a cursor onward. next is the cursor to continue from, or nil at the end of the
// shard.
type shardPage[T any] struct {
	items []T
	next  []byte
}

// listing is a paginated list that spans shards.
type listing[T any] struct {
	id     uint64
	shards []uint32
	stale  bool
	limit  int
	// read reads at most limit items of a shard from cursor on.
	read func(r fsm.Reader, cursor []byte, limit int) shardPage[T]
}

// page returns the page that starts at token, visiting the shards in ascending order. It doubles the number of shards that
// it reads concurrently for as long as the page is not full.
func (l *listing[T]) page(ctx context.Context, viewer shard.Viewer, token string) (items []T, next string, err error) {
	var at pageToken
	if token != "" {
		if at, err = parsePageToken(token, l.id); err != nil {
			return nil, "", invalidField("page_token", "is malformed or belongs to a list with different filters")
		}
	}
	rest := l.shards
	for len(rest) > 0 && rest[0] < at.shard {
		rest = rest[1:]
	}
	cursor := at.cursor
	if len(rest) > 0 && rest[0] != at.shard {
		cursor = nil
	}
	window := 1
	for len(rest) > 0 {
		now := rest[:min(window, len(rest))]
		pages, err := l.readWindow(ctx, viewer, now, cursor, l.limit-len(items))
		if err != nil {
			return nil, "", err
		}
		for k, page := range pages {
			fit := min(len(page.items), l.limit-len(items))
			// There is no cursor into the middle of a shard's page, so one that does not fit is left for the next call.
			if fit < len(page.items) {
				return items, pageToken{list: l.id, shard: now[k]}.String(), nil
			}
			items = append(items, page.items...)
			switch {
			case page.next != nil:
				return items, pageToken{list: l.id, shard: now[k], cursor: page.next}.String(), nil
			case len(items) == l.limit && len(rest) > k+1:
				return items, pageToken{list: l.id, shard: rest[k+1]}.String(), nil
			}
		}
		rest, cursor = rest[len(now):], nil
		window = min(2*window, maxShardWindow)
	}
	return items, "", nil
}

// readWindow reads one page from each shard concurrently. cursor applies to the first shard only.
func (l *listing[T]) readWindow(ctx context.Context, viewer shard.Viewer, shards []uint32, cursor []byte, limit int) ([]shardPage[T], error) {
	pages := make([]shardPage[T], len(shards))
	group, groupCtx := errgroup.WithContext(ctx)
	for k, shard := range shards {
		var start []byte
		if k == 0 {
			start = cursor
		}
		group.Go(func() error {
			return viewer.View(groupCtx, shard, l.stale, func(r fsm.Reader) error {
				pages[k] = l.read(r, start, limit)
				return nil
			})
		})
	}
	return pages, group.Wait()
}

func (s *jobService) listJobs(ctx context.Context, req *carillonv1.ListJobsRequest) (*carillonv1.ListJobsResponse, error) {
	filter, limit, err := jobFilter(req)
	if err != nil {
		return nil, err
	}
	list := listing[listedJob]{
		id: listID(append([]string{"jobs", filter.Tenant, filter.Queue, filter.IDPrefix, strconv.Itoa(int(filter.State))}, req.Label...)...),
		// Ids are hashed to shards, so any shard may hold ids with the prefix.
		shards: s.shards.Shards(), stale: req.Stale, limit: limit,
		read: func(r fsm.Reader, cursor []byte, limit int) shardPage[listedJob] {
			views, next := fsm.ListJobs(r, filter, cursor, limit, maxRowsPerPage)
			page := shardPage[listedJob]{next: next}
			stops := fsm.NewStops(r, filter.Tenant)
			for i := range views {
				job := jobOf(&views[i])
				job.StoppedBy = stoppedBy(stops, &views[i])
				page.items = append(page.items, listedJob{job: job})
			}
			if req.WithLastRun {
				addLastRuns(s.eval.calendar, r, views, &page)
			}
			return page
		},
	}
	jobs, next, err := list.page(ctx, s.shards, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListJobsResponse{NextPageToken: next}
	for _, listed := range jobs {
		if id := listed.job.LastRun.GetExecutionId(); id != "" {
			callOf(ctx).noteQueue(id, listed.lastRunQueue)
		}
		res.Jobs = append(res.Jobs, listed.job)
	}
	return res, nil
}

// jobFilter validates and translates the filters of a list of jobs.
func jobFilter(req *carillonv1.ListJobsRequest) (fsm.JobFilter, int, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("id_prefix", req.IdPrefix)
	filter := fsm.JobFilter{Tenant: req.Tenant, Queue: req.Queue, IDPrefix: req.IdPrefix}
	if filter.Tenant == "" {
		filter.Tenant = defaultName
	}
	switch req.State {
	case carillonv1.JobState_JOB_STATE_UNSPECIFIED:
	default:
		for state, public := range jobStates {
			if public == req.State {
				filter.State = state
			}
		}
		if filter.State == storagev1.JobState_JOB_STATE_UNSPECIFIED {
			v.add("state", "is %d, which is not a valid state", req.State)
		}
	}
	filter.Labels = v.labelFilters("label", req.Label)
	return filter, limit, v.err()
}

// labelFilters validates and translates filters of the form "key=value", or "key" for any value.
func (v *violations) labelFilters(field string, labels []string) (filters []fsm.LabelFilter) {
	if len(labels) > maxLabelFilters {
		v.add(field, "has %d filters; at most %d are allowed", len(labels), maxLabelFilters)
	}
	for _, label := range labels {
		key, value, hasValue := strings.Cut(label, "=")
		v.pair(field, &storagev1.KeyValue{Key: key, Value: value}, maxLabelKeyBytes, maxLabelValueBytes)
		filters = append(filters, fsm.LabelFilter{Key: key, Value: value, AnyValue: !hasValue})
	}
	return filters
}

func (s *jobService) getJobHistory(
	ctx context.Context, req *carillonv1.GetJobHistoryRequest,
) (*carillonv1.GetJobHistoryResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	limit := v.pageSize(req.PageSize)
	if err := v.err(); err != nil {
		return nil, err
	}
	shard, list := s.shards.ShardOf(ref.tenant, ref.id), listID("history", ref.tenant, ref.id)
	var at pageToken
	if req.PageToken != "" {
		var err error
		if at, err = parsePageToken(req.PageToken, list); err != nil {
			return nil, invalidField("page_token", "is malformed or belongs to a different job")
		}
	}
	res, exists := &carillonv1.GetJobHistoryResponse{}, false
	err := s.shards.View(ctx, shard, req.Stale, func(r fsm.Reader) error {
		view, ok := fsm.GetJob(r, ref.tenant, ref.id)
		exists = ok
		res = historyOf(fsm.ReadHistory(r, ref.tenant, ref.id, at.cursor, limit), list, shard)
		if exists {
			addLocal(res, zoneOf(s.eval.calendar, view.Job.Schedule))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	empty := len(res.Executions)+len(res.Verdicts)+len(res.LateAttempts) == 0 && res.NextPageToken == ""
	if !exists && empty && req.PageToken == "" {
		return nil, notFound("no job %q in tenant %q, and no history of it", ref.id, ref.tenant)
	}
	return res, nil
}

// addLocal fills in the local times on a page of history.
func addLocal(page *carillonv1.GetJobHistoryResponse, zone *cron.Zone) {
	local := func(t *timestamppb.Timestamp) string { return localOf(zone, t.AsTime().UnixMilli()) }
	for _, e := range page.Executions {
		e.NominalLocal = local(e.NominalTime)
	}
	for _, v := range page.Verdicts {
		v.FromLocal, v.ToLocal = local(v.From), local(v.To)
	}
}
