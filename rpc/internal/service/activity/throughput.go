package activity

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/throughput"
)

const (
	defaultThroughputWindow = 15 * time.Minute
	minThroughputWindow     = time.Minute
)

func (s *Service) GetThroughput(
	ctx context.Context, req *carillonv1.GetThroughputRequest,
) (*carillonv1.GetThroughputResponse, error) {
	var v validate.Violations
	v.OptionalName("tenant", req.Tenant)
	v.OptionalName("queue", req.Queue)
	window := defaultThroughputWindow
	if req.Window != nil {
		if window = req.Window.AsDuration(); !req.Window.IsValid() || window < minThroughputWindow || window > throughput.MaxWindow {
			v.Add("window", "must be from 1 minute to 24 hours")
		}
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	c := guard.CallerOf(ctx)
	query := &throughput.Query{Tenant: req.Tenant, Queue: req.Queue, Reader: c.Effective}
	query.Cover(window, s.Clock.NowMS())
	res := mergeThroughput(query, s.Throughput(ctx, query))
	if !c.MayRead(access.All, access.All) {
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
		res.KnownFrom = convert.Time(knownFromMS)
	}
	for i := range sums {
		sum := &sums[i]
		res.Points = append(res.Points, &carillonv1.ThroughputPoint{
			Time:    convert.Time(query.FromMS + int64(i)*query.StepMS),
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
