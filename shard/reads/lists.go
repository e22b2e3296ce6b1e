package reads

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// minTimersPerShard is the least number of timers that a page of upcoming runs may read in each shard: twice the largest page.
// With few shards, they divide maxRowsPerPage among them.
const minTimersPerShard = 2_000

// Paging selects a page of a list. A page may be short, or empty, although the token of a next page comes with it.
type Paging struct {
	// Token is empty for the first page.
	Token string
	// Limit is the maximum number of items, at least 1.
	Limit int
	Stale bool
	// WithSummary adds the summary of its job to each job, execution or failure.
	WithSummary bool
}

// pageReader returns up to limit items of one shard, and the key at which they continue.
type pageReader[T any] func(r rows.Reader, from []byte, limit int) (items []T, next []byte)

// concat returns a page of a list that visits shards one after another: that of one job, or all if a field of only is empty.
func concat[T any](
	ctx context.Context, s shard.Source, list shard.List, only keys.JobRef, p Paging, read pageReader[T],
) (items []T, next string, err error) {
	items, err = shard.WithMap(s, func(m *shard.Map) (items []T, err error) {
		walk, err := list.Resume(ctx, s, m, shardsFor(m, only.Tenant, only.JobID), p.Token)
		if err == nil {
			items, next, err = fillPage(ctx, s, walk, p, read)
		}
		return items, err
	})
	return items, next, err
}

// fillPage doubles the number of shards that it reads concurrently for as long as the page is not full.
func fillPage[T any](ctx context.Context, v shard.Viewer, walk *shard.Walk, p Paging, read pageReader[T]) (items []T, next string, err error) {
	readPage := shard.Reading(v, p.Stale, func(id uint32, r rows.Reader) (page shard.Page[T], _ error) {
		page.Items, page.Next = read(visibleRows(ctx, r), walk.Key(id), p.Limit-len(items))
		return page, nil
	})
	unread := func() string { return walk.Token(walk.Key(walk.Rest()[0])) }
	for window := 1; len(walk.Rest()) > 0; window = min(2*window, shard.Concurrency) {
		pages, err := shard.Gather(ctx, walk.Rest()[:min(window, len(walk.Rest()))], window, readPage)
		if err != nil {
			return nil, "", err
		}
		for _, page := range pages {
			// There is no key into the middle of a shard's page, so one that does not fit is left for the next call.
			if len(items)+len(page.Items) > p.Limit {
				return items, unread(), nil
			}
			if items = append(items, page.Items...); page.Next != nil {
				return items, walk.Token(page.Next), nil
			}
			if walk.Advance(); len(items) == p.Limit && len(walk.Rest()) > 0 {
				return items, unread(), nil
			}
		}
	}
	return items, "", nil
}

func decimal[N ~int32 | ~int64](n N) string { return strconv.FormatInt(int64(n), 10) }

// ifSet extends a list's name by a filter that is set, so that the page tokens of lists without it stay valid across releases.
func ifSet[V comparable](name string, value V) string {
	if value == *new(V) {
		return ""
	}
	return fmt.Sprintf(" %s=%#v", name, value)
}

// selectionName is ifSet for a selection, which may be nil.
func selectionName(s *storagev1.Selection) string {
	encoded, _ := s.MarshalVT() // it has no field that can fail
	return ifSet("where", string(encoded))
}

func jobList(name string, q query.JobQuery) shard.List {
	parts := []string{name + ifSet("recurring", q.Recurring), q.Where.Tenant, q.Where.Queue, q.Where.IdPrefix, decimal(q.State)}
	for _, label := range q.Where.Labels {
		if label.AnyValue {
			parts = append(parts, label.Key)
		} else {
			parts = append(parts, label.Key+"="+label.Value)
		}
	}
	return shard.ListOf(parts...)
}

// ExecutionList names the list of a valid request with the selection s. The name depends on the fields in which the request gives its
// filters, because all nodes of a rolling upgrade must accept the same page tokens.
func ExecutionList(req *carillonv1.ListExecutionsRequest, s *storagev1.Selection) shard.List {
	roundUp := func(t *timestamppb.Timestamp) int64 { return t.AsTime().Add(time.Millisecond - 1).UnixMilli() }
	name := "executions"
	if req.NewestFirst {
		name = "finished executions"
	}
	name += req.DeadGroup + ifSet("since", roundUp(req.FinishedSince)) + ifSet("before", roundUp(req.FinishedBefore)) +
		ifSet("handler", req.Handler) + ifSet("sequence", s.SequenceKey)
	if req.Where != nil {
		name += selectionName(s)
	}
	if req.Suspended != nil {
		name += fmt.Sprint(" suspended=", *req.Suspended)
	}
	return shard.ListOf(append([]string{
		name, s.Tenant, s.JobId, s.Queue, decimal(req.State), decimal(s.Kind), decimal(req.DeadReason), decimal(roundUp(req.DeadBefore)),
		req.ErrorContains,
	}, req.Label...)...)
}

// ListJobs lists what show makes of the matching jobs. A last run's strings share memory with its whole row, so show should copy
// those that it keeps. If finding the last runs takes too many reads, the page ends early.
func ListJobs[T any](
	ctx context.Context, s shard.Source, f query.JobQuery, q Search, withLastRun bool, p Paging, show func(Job) T,
) (jobs []T, next string, err error) {
	if q.Text != "" {
		return searchJobs(ctx, s, f, q, withLastRun, p, show)
	}
	return concat(ctx, s, jobList("jobs", f), keys.JobRef{}, p, func(r rows.Reader, from []byte, limit int) ([]T, []byte) {
		views, next := query.ListJobs(r, f, from, limit, maxRowsPerPage)
		return showJobs(r, views, next, withLastRun, p, show)
	})
}

// showJobs completes a shard's page of one tenant's jobs. It returns next, or an earlier key if it ends the page early.
func showJobs[T any](r rows.Reader, views []query.JobView, next []byte, withLastRun bool, p Paging, show func(Job) T) (shown []T, _ []byte) {
	if len(views) == 0 {
		return nil, next
	}
	stops, summaries := query.NewStops(r, views[0].Tenant), summarizeJobs(r, views, p)
	add := func(i int, last *storagev1.Execution, removed bool) {
		v := &views[i]
		shown = append(shown, show(Job{View: v, Summary: summaries[i], StoppedBy: stoppedBy(stops, v), LastRun: last, LastRunRemoved: removed}))
	}
	if !withLastRun {
		for i := range views {
			add(i, nil, false)
		}
	} else if n := query.LastRuns(r, views, maxRowsPerPage, add); n < len(views) {
		next = keys.Job(views[n].Tenant, views[n].JobID)
	}
	return shown, next
}

// ListExecutions lists what show makes of the matching executions and, if withPayloads is set, their payloads.
func ListExecutions[T any](
	ctx context.Context, s shard.Source, list shard.List, f *storagev1.Selection, withPayloads bool, p Paging, show func(Execution) T,
) (executions []T, next string, err error) {
	only := keys.JobRef{Tenant: f.Tenant, JobID: routingID(f)}
	return concat(ctx, s, list, only, p, func(r rows.Reader, from []byte, limit int) (shown []T, next []byte) {
		rows, next := query.ListExecutions(r, f, from, limit, maxRowsPerPage)
		for _, e := range rows {
			shown = append(shown, show(listedExecution(r, e, withPayloads, p)))
		}
		return shown, next
	})
}

// ListZoneChanges lists the jobs whose occurrences were moved by newer time zone data. An empty tenant means all tenants.
func ListZoneChanges(ctx context.Context, s shard.Source, tenant string, p Paging) (jobs []query.JobView, next string, err error) {
	list := shard.ListOf("zone changes", tenant, strconv.FormatBool(tenant == ""))
	return concat(ctx, s, list, keys.JobRef{}, p, func(r rows.Reader, from []byte, limit int) ([]query.JobView, []byte) {
		return query.ZoneChanges(r, tenant, from, limit, maxRowsPerPage)
	})
}

// ListUpcoming lists the upcoming runs of all shards in time order.
func ListUpcoming(ctx context.Context, s shard.Source, f query.UpcomingFilter, p Paging) (runs []query.UpcomingRun, next string, err error) {
	list := shard.ListOf("upcoming", f.Tenant, f.Queue, decimal(f.UntilMS))
	at, err := list.Parse(p.Token)
	if err != nil {
		return nil, "", err
	}
	key := func(run query.UpcomingRun) []byte { return run.Key }
	merged, err := shard.WithMap(s, func(m *shard.Map) (merged shard.Page[query.UpcomingRun], err error) {
		read := shard.Reading(s, p.Stale, func(_ uint32, r rows.Reader) (page shard.Page[query.UpcomingRun], _ error) {
			budget := max(maxRowsPerPage/len(m.Shards()), minTimersPerShard)
			page.Items, page.Next = query.ListUpcoming(visibleRows(ctx, r), f, at.Key, p.Limit, budget)
			return page, nil
		})
		err = shard.Fold(ctx, m.Shards(), shard.Concurrency, read, func(page shard.Page[query.UpcomingRun]) {
			merged = shard.Merge(key, merged, page).Cut(key, p.Limit)
		})
		return merged, err
	})
	return merged.Items, list.Next(0, merged.Next), err
}

// History is a page of a job's history.
type History struct {
	*query.History
	// Job is nil if the history has outlived the job.
	Job *storagev1.Job
}

// ListHistory lists the outcomes of the occurrences of a job. where may be nil.
func ListHistory(
	ctx context.Context, s shard.Source, job keys.JobRef, where *storagev1.Selection, isNewestFirst bool, p Paging,
) (page History, next string, err error) {
	list := shard.ListOf("history"+ifSet("newest", isNewestFirst)+selectionName(where), job.Tenant, job.JobID)
	return pageOfJob(ctx, s, job, list, p, func(r rows.Reader, from []byte) (History, []byte, error) {
		view, exists := query.GetJob(r, job.Tenant, job.JobID)
		h := query.ReadSelectedHistory(visibleRows(ctx, r), job, where, isNewestFirst, from, p.Limit)
		if !exists && p.Token == "" && isEmpty(h) && isEmpty(query.ReadHistory(r, job.Tenant, job.JobID, nil, 1)) {
			return History{}, nil, refuse(result.NotFound, "no job %q in tenant %q, and no history of it", job.JobID, job.Tenant)
		}
		for _, e := range h.Executions {
			query.ReadNextRetry(r, e)
		}
		return History{h, view.Job}, h.Next, nil
	})
}

func isEmpty(h *query.History) bool {
	return h.Next == nil && len(h.Executions)+len(h.Verdicts)+len(h.Late) == 0
}

// ListOccurrences lists a job's past and future occurrences in time order.
func ListOccurrences(ctx context.Context, s shard.Source, q query.OccurrenceQuery, p Paging) (page *query.Occurrences, next string, err error) {
	job := keys.JobRef{Tenant: q.Tenant, JobID: q.JobID}
	name := "occurrences" + ifSet("newest", q.NewestFirst)
	list := shard.ListOf(name, q.Tenant, q.JobID, decimal(q.FromMS), decimal(q.ToMS), strconv.FormatBool(q.AllKinds))
	return pageOfJob(ctx, s, job, list, p, func(r rows.Reader, from []byte) (*query.Occurrences, []byte, error) {
		if found, _ := query.ReadOccurrences(r, q, from, p.Limit); found != nil {
			return found, found.Next, nil
		}
		return nil, nil, noJob(job)
	})
}

// pageOfJob returns a page of a list that belongs to one job. Its key stays valid if the job moves to another shard.
func pageOfJob[T any](
	ctx context.Context, s shard.Source, job keys.JobRef, list shard.List, p Paging, read func(r rows.Reader, from []byte) (T, []byte, error),
) (page T, next string, err error) {
	at, err := list.Parse(p.Token)
	if err != nil {
		return page, "", err
	}
	var key []byte
	page, err = OfJob(ctx, s, job, p.Stale, func(r rows.Reader) (found T, err error) {
		found, key, err = read(r, at.Key)
		return found, err
	})
	return page, list.Next(s.ShardOf(job.Tenant, job.JobID), key), err
}
