package rpc

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/throughput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	defaultThroughputWindow = 15 * time.Minute
	minThroughputWindow     = time.Minute
)

func (s *activityService) getThroughput(
	ctx context.Context, req *carillonv1.GetThroughputRequest,
) (*carillonv1.GetThroughputResponse, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	window := defaultThroughputWindow
	if req.Window != nil {
		if window = req.Window.AsDuration(); !req.Window.IsValid() || window < minThroughputWindow || window > throughput.MaxWindow {
			v.add("window", "must be from 1 minute to 24 hours")
		}
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	c := callerOf(ctx)
	query := &throughput.Query{Tenant: req.Tenant, Queue: req.Queue, Reader: c.effective}
	query.Cover(window, s.clock.NowMS())
	res := mergeThroughput(query, s.throughput(ctx, query))
	if !c.mayRead(access.All, access.All) {
		res.UnreachableNodes = nil
	}
	return res, nil
}

// mergeThroughput sums the reports of the nodes. Each activity is in one report only: that of the node that led its shard.
func mergeThroughput(query *throughput.Query, reports []throughput.Report) *carillonv1.GetThroughputResponse {
	res := &carillonv1.GetThroughputResponse{Step: durationpb.New(time.Duration(query.StepMS) * time.Millisecond)}
	sums, knownFromMS := make([]throughput.Point, query.Points), query.FromMS
	for _, report := range reports {
		if report.Missing || len(report.Points) != len(sums) {
			res.UnreachableNodes, res.Incomplete = append(res.UnreachableNodes, report.Node), true
			continue
		}
		res.Incomplete, knownFromMS = res.Incomplete || report.Incomplete, max(knownFromMS, report.SinceMS)
		for i := range sums {
			throughput.Add(&sums[i], &report.Points[i])
		}
	}
	slices.Sort(res.UnreachableNodes)
	if knownFromMS > query.FromMS {
		res.KnownFrom = timeOf(knownFromMS)
	}
	for i := range sums {
		sum := &sums[i]
		res.Points = append(res.Points, &carillonv1.ThroughputPoint{
			Time:    timeOf(query.FromMS + int64(i)*query.StepMS),
			Started: sum.Started, Succeeded: sum.Succeeded, Failed: sum.Failed, DeadLettered: sum.Dead, Backlog: sum.Backlog,
			LatenessP50: latenessQuantile(sum, 0.5), LatenessP99: latenessQuantile(sum, 0.99),
		})
	}
	return res
}

func latenessQuantile(p *throughput.Point, q float64) *durationpb.Duration {
	if d, ok := p.LatenessQuantile(q); ok {
		return durationpb.New(d)
	}
	return nil
}
