package rpc

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// minTimersPerShard is the least number of timers that a page of upcoming runs may read in each shard. With few shards, they
// divide maxRowsPerPage among them.
const minTimersPerShard = 2 * maxPageSize

func (s *activityService) listUpcomingRuns(
	ctx context.Context, req *carillonv1.ListUpcomingRunsRequest,
) (*carillonv1.ListUpcomingRunsResponse, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	limit := v.pageSize(req.PageSize)
	filter := fsm.UpcomingFilter{
		Tenant: cmp.Or(req.Tenant, defaultName), Queue: req.Queue, UntilMS: v.instant("until", req.Until, s.clock.NowMS()),
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	at := pageToken{list: listID("upcoming", filter.Tenant, filter.Queue, strconv.FormatInt(filter.UntilMS, 10))}
	if req.PageToken != "" {
		var err error
		if at, err = parsePageToken(req.PageToken, at.list); err != nil {
			return nil, invalidField("page_token", "is malformed or belongs to a list with different filters")
		}
	}
	page, err := s.upcoming(ctx, filter, at.cursor, limit)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListUpcomingRunsResponse{}
	for _, run := range page.items {
		res.Runs = append(res.Runs, &carillonv1.UpcomingRun{
			Time: timeOf(run.AtMS), Tenant: filter.Tenant, JobId: run.JobID, Queue: run.Queue, ExecutionId: run.ExecutionID,
			Attempt: run.Attempt, Recurring: run.ExecutionID == "",
		})
	}
	if page.next != nil {
		res.NextPageToken = pageToken{list: at.list, cursor: page.next}.String()
	}
	return res, nil
}

// upcoming merges the upcoming runs of all shards from cursor on.
func (s *activityService) upcoming(
	ctx context.Context, filter fsm.UpcomingFilter, cursor []byte, limit int,
) (merged shardPage[fsm.UpcomingRun], err error) {
	shards := s.shards.Shards()
	budget := max(maxRowsPerPage/len(shards), minTimersPerShard)
	list := listing[fsm.UpcomingRun]{
		// All shards start at the same cursor.
		read: func(r fsm.Reader, _ []byte, limit int) (page shardPage[fsm.UpcomingRun]) {
			page.items, page.next = fsm.ListUpcoming(r, filter, cursor, limit, budget)
			return page
		},
	}
	for window := range slices.Chunk(shards, maxShardWindow) {
		pages, err := list.readWindow(ctx, s.shards, window, nil, limit)
		if err != nil {
			return merged, err
		}
		merged = mergeUpcoming(append(pages, merged), limit)
	}
	return merged, nil
}

// mergeUpcoming merges pages into one of at most limit runs. It ends at the earliest point where any of them ends, because that
// shard may have further runs that precede the later runs of the others.
func mergeUpcoming(pages []shardPage[fsm.UpcomingRun], limit int) (merged shardPage[fsm.UpcomingRun]) {
	for _, page := range pages {
		merged.items = append(merged.items, page.items...)
		if page.next != nil && (merged.next == nil || bytes.Compare(page.next, merged.next) < 0) {
			merged.next = page.next
		}
	}
	merged.items = slices.DeleteFunc(merged.items, func(run fsm.UpcomingRun) bool {
		return merged.next != nil && bytes.Compare(run.Key, merged.next) >= 0
	})
	slices.SortFunc(merged.items, func(a, b fsm.UpcomingRun) int { return bytes.Compare(a.Key, b.Key) })
	if len(merged.items) > limit {
		merged.items, merged.next = merged.items[:limit], merged.items[limit].Key
	}
	return merged
}
