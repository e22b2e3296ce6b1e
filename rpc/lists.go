package rpc

import (
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *jobService) listJobs(ctx context.Context, req *carillonv1.ListJobsRequest) (*carillonv1.ListJobsResponse, error) {
	filter, limit, err := jobFilter(req)
	if err != nil {
		return nil, err
	}
	paging := query.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale}
	jobs, next, err := query.ListJobs(ctx, s.shards, filter, req.WithLastRun, paging, s.showJob)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListJobsResponse{NextPageToken: next}
	for _, listed := range jobs {
		res.Jobs = append(res.Jobs, listed.sendTo(callerOf(ctx)))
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
	page, next, err := query.ListHistory(ctx, s.shards, ref.key(), query.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale})
	if err != nil {
		return nil, err
	}
	res := historyOf(page.History, next)
	if page.Job != nil {
		addLocal(res, zoneOf(s.eval.calendar, page.Job.Schedule))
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
