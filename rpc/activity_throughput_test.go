package rpc

import (
	"context"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/shard/throughput"
)

func TestThroughputSumsTheNodesAndNamesThoseWithoutAReport(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{Throughput: func(_ context.Context, q *throughput.Query) []throughput.Report {
		points := make([]throughput.Point, q.Points)
		points[0].Started, points[0].Backlog, points[0].Lateness[0] = 2, 5, 2
		return []throughput.Report{{Node: "n1", Points: points}, {Node: "old", Missing: true}, {Node: "n2", Points: points, SinceMS: q.FromMS + 1}}
	}})
	a.want(a.do("GET", "/v1/throughput", ""), 200,
		`"step":"5s"`, `"started":"4"`, `"backlog":"10"`, `"latenessP50":"0.001s"`, `"unreachableNodes":["old"]`, `"incomplete":true`, `"knownFrom"`)
	for window, status := range map[time.Duration]int{
		0: 400, time.Minute - time.Second: 400, time.Minute: 200, 24 * time.Hour: 200, 24*time.Hour + time.Second: 400,
	} {
		a.want(a.do("GET", "/v1/throughput?window="+window.String(), ""), status)
	}
	a.want(a.do("GET", "/v1/throughput?queue=*", ""), 400)
}
