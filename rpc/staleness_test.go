package rpc

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/transport"
	"github.com/carillon-scheduler/carillon/shard"
)

func stalenessEdge(good, bad time.Duration) edge {
	getJob := func(s *testServer, ctx context.Context, req *carillonv1.GetJobRequest) (*carillonv1.GetJobResponse, error) {
		res, err := transport.WithStaleness(func(ctx context.Context, _ proto.Message) (proto.Message, error) { return s.GetJob(ctx, req) })(ctx, req)
		typed, _ := res.(*carillonv1.GetJobResponse)
		return typed, err
	}
	return callEdge("max_staleness", getJob,
		&carillonv1.GetJobRequest{Id: "j", MaxStaleness: durationpb.New(good)}, &carillonv1.GetJobRequest{Id: "j", MaxStaleness: durationpb.New(bad)})
}

// agedBackend gives the stale reads of each shard an age.
type agedBackend struct {
	*fakeBackend
	// ages is indexed by shard id minus one.
	ages []staleness.Age
	// isCutOff makes up-to-date reads fail.
	isCutOff atomic.Bool
}

type agedRows struct {
	rows.Reader
	age staleness.Age
}

func (r agedRows) Staleness() staleness.Age { return r.age }

func (b *agedBackend) View(ctx context.Context, shardID uint32, stale bool, fn func(rows.Reader) error) error {
	var age staleness.Age
	if stale {
		age = b.ages[shardID-1]
	} else if b.isCutOff.Load() {
		return &shard.Unavailable{Reason: "no leader", RetryAfter: time.Second}
	}
	return b.fakeBackend.View(ctx, shardID, stale, func(r rows.Reader) error { return fn(agedRows{r, age}) })
}

// newAgedAPI serves one shard for each age, and the job "j".
func newAgedAPI(t *testing.T, ages ...staleness.Age) (*api, *agedBackend) {
	b := &agedBackend{fakeBackend: newFakeBackend(len(ages)), ages: ages}
	a := newAPI(t, b, Options{})
	a.json(a.do(http.MethodPut, "/v1/jobs/j", `{"schedule": {"every": {"interval": "1h"}}}`))
	return a, b
}

// wantAge checks the status and the reported age of a GET request. An empty age stands for a missing header.
func (a *api) wantAge(path string, status int, age string, texts ...string) {
	a.t.Helper()
	res := a.do(http.MethodGet, path, "")
	a.want(res, status, texts...)
	if got := res.header.Get(staleness.Header); got != age {
		a.t.Errorf("%s: the age is %q, want %q", path, got, age)
	}
}

func TestStaleReadsReportTheirAgeAndRespectTheMaximum(t *testing.T) {
	a, b := newAgedAPI(t, staleness.Age{Duration: 2 * time.Second})
	for path, status := range map[string]int{
		"/v1/jobs/j?": http.StatusOK, "/v1/jobs/missing?": http.StatusNotFound, "/v1/jobs?": http.StatusOK,
		"/v1/jobs/j/history?": http.StatusOK, "/v1/jobs/j/occurrences?": http.StatusOK, "/v1/executions?": http.StatusOK,
		"/v1/queues?": http.StatusOK, "/v1/queues/missing?withCounts=true&": http.StatusNotFound,
	} {
		b.isCutOff.Store(false)
		a.wantAge(path+"stale=false", status, "")
		a.wantAge(path+"maxStaleness=1.999s", status, "0")
		b.isCutOff.Store(true)
		a.wantAge(path+"stale=true", status, "2000")
		a.wantAge(path+"maxStaleness=2s", status, "2000")
		a.wantAge(path+"maxStaleness=1.999s", http.StatusServiceUnavailable, "", "is 2s old, which exceeds max_staleness", "no leader")
		a.wantAge(path+"stale=true&maxStaleness=1.999s", http.StatusServiceUnavailable, "", "exceeds max_staleness")
	}
}

func TestAListReportsItsOldestShard(t *testing.T) {
	a, _ := newAgedAPI(t, staleness.Age{Duration: 1500 * time.Microsecond}, staleness.Age{Duration: time.Minute})
	a.wantAge("/v1/jobs?stale=true", http.StatusOK, "60000", `"j"`)
	a.wantAge("/v1/jobs?maxStaleness=1s", http.StatusOK, "2", `"j"`) // only the old shard is read again
}

func TestAnUnknownAgeIsNotReportedAndExceedsEveryMaximum(t *testing.T) {
	a, b := newAgedAPI(t, staleness.Unknown)
	a.wantAge("/v1/jobs/j?stale=true", http.StatusOK, "")
	a.wantAge("/v1/jobs/j?maxStaleness=24h", http.StatusOK, "0")
	b.isCutOff.Store(true)
	a.wantAge("/v1/jobs/j?maxStaleness=24h", http.StatusServiceUnavailable, "", "of unknown age")
}
