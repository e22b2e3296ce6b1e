package console

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var throughputStart = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// steadyPoints returns n points with one start each, the first of which is offset steps after throughputStart.
func steadyPoints(n, offset int, step time.Duration) (points []*v1.ThroughputPoint) {
	for i := range n {
		points = append(points, &v1.ThroughputPoint{Time: timestamppb.New(throughputStart.Add(time.Duration(offset+i) * step)), Started: 1})
	}
	return points
}

func TestChartsHaveAtMostSixtyPointsAtRoundTimes(t *testing.T) {
	for _, c := range []struct {
		points, want   int
		step, wantStep time.Duration
	}{
		{180, 60, 5 * time.Second, 15 * time.Second}, {60, 60, time.Minute, time.Minute},
		{24, 24, 15 * time.Minute, 15 * time.Minute}, {96, 48, 15 * time.Minute, 30 * time.Minute},
	} {
		for offset := range 3 {
			merged, step := mergePoints(steadyPoints(c.points, offset, c.step), c.step)
			if len(merged) != c.want || step != c.wantStep {
				t.Fatalf("%+v, offset %d: %d points of %v", c, offset, len(merged), step)
			}
			if first := merged[0]; first.Time.AsTime().Sub(throughputStart)%step != 0 || first.Started != uint64(step/c.step) {
				t.Errorf("%+v, offset %d: the first point is %v", c, offset, first)
			}
		}
	}
}

func TestTheUnfinishedIntervalShowsLatenessAndBacklogButNoRate(t *testing.T) {
	points := steadyPoints(180, 0, 5*time.Second)
	for i, lateness := range map[int]time.Duration{174: 1, 175: 7, 177: 3, 179: 2} {
		points[i].LatenessP99 = durationpb.New(lateness * time.Second)
	}
	points[176].Backlog, points[178].Backlog = 4, 9 // the last point has not been sampled yet
	r := &request{now: points[179].Time.AsTime().Add(time.Second)}
	charts := chartsOf(r, &v1.GetThroughputResponse{Step: durationpb.New(5 * time.Second), Points: points})
	for i, want := range []string{"[12 NaN]", "[0 NaN]", "[7 3]", "[4 9]"} {
		if got := fmt.Sprint(charts[i].Series[0].Values[58:]); got != want {
			t.Errorf("%s ends with %s, want %s", charts[i].Title, got, want)
		}
	}
	if got := charts[3].Summary; got != "9 ready to start" {
		t.Errorf("the backlog's summary is %q", got)
	}
}
