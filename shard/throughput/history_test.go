package throughput

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// startMS is at the start of an interval of every resolution.
const startMS = 1_800_000_000_000

var everything = &access.Principal{Grants: []access.Grant{access.Unrestricted()}}

func at(d time.Duration) int64 { return startMS + d.Milliseconds() }

func started(tenant, queue string) result.Activity {
	return result.Activity{Tenant: tenant, Queue: queue, Kind: result.FirstAttemptStarted}
}

// report returns a report and the sum of its points. A query without a reader may read everything.
func report(h *History, q Query, window time.Duration, nowMS int64) (r Report, sum Point) {
	if q.Reader == nil {
		q.Reader = everything
	}
	q.Cover(window, nowMS)
	r = h.Report(&q)
	for i := range r.Points {
		Add(&sum, &r.Points[i])
	}
	return r, sum
}

func TestEveryResolutionCountsEachActivityOnceInItsInterval(t *testing.T) {
	h := NewHistory(startMS)
	const last = 26*time.Hour - time.Second // so that every ring has wrapped around
	for d := time.Duration(0); d <= last; d += time.Second {
		h.Record(at(d), []result.Activity{started("acme", "mail")})
	}
	for window, want := range map[time.Duration]struct{ points, each int }{
		time.Minute: {12, 5}, 15 * time.Minute: {180, 5}, 15*time.Minute + 1: {16, 60}, 3 * time.Hour: {180, 60}, MaxWindow: {96, 900},
	} {
		r, _ := report(h, Query{Queue: "mail"}, window, at(last))
		if len(r.Points) != want.points || r.Incomplete {
			t.Fatalf("%v: %d points, incomplete: %v", window, len(r.Points), r.Incomplete)
		}
		for i, p := range r.Points {
			if int(p.Started) != want.each {
				t.Fatalf("%v: point %d has %d starts, want %d", window, i, p.Started, want.each)
			}
		}
		if _, sum := report(h, Query{}, window, at(last+MaxWindow+time.Second)); sum != (Point{}) {
			t.Errorf("%v: a day later the window has %+v", window, sum)
		}
	}
}

func TestOnlyFailedTimedOutAndLostAttemptsAreFailures(t *testing.T) {
	h := NewHistory(startMS)
	for number := range storagev1.Outcome_name {
		h.Record(startMS, []result.Activity{{Kind: result.AttemptEnded, Outcome: storagev1.Outcome(number)}})
	}
	h.Record(startMS, []result.Activity{{Kind: result.DeadLettered}, {Kind: result.OtherAttemptStarted}})
	if _, sum := report(h, Query{}, time.Minute, startMS); sum != (Point{Started: 1, Succeeded: 1, Failed: 4, Dead: 1}) {
		t.Errorf("got %+v", sum)
	}
}

func TestTheBacklogIsTheLastSampleOfAnInterval(t *testing.T) {
	h := NewHistory(startMS)
	mail, sms := Source{"acme", "mail"}, Source{"acme", "sms"}
	h.SetBacklog(at(0), []Backlog{{mail, 100}, {sms, 50}}, 9)
	h.SetBacklog(at(55*time.Second), []Backlog{{mail, 30}}, 0)
	h.SetBacklog(at(60*time.Second), []Backlog{{sms, 20}}, 0)
	h.SetBacklog(at(65*time.Second), []Backlog{{sms, 10}}, 0)
	h.SetBacklog(at(66*time.Second), []Backlog{{mail, 5}}, 2)
	r, _ := report(h, Query{}, time.Hour, at(66*time.Second))
	if previous, current := r.Points[58].Backlog, r.Points[59].Backlog; previous != 30 || current != 7 {
		t.Errorf("the last two minutes have %d and %d, want 30 and 7", previous, current)
	}
	h.Record(at(70*time.Second), []result.Activity{started("acme", "mail")})
	if r, _ := report(h, Query{}, time.Minute, at(70*time.Second)); r.Points[11].Backlog != 7 {
		t.Errorf("an interval without a sample has %d, want the previous 7", r.Points[11].Backlog)
	}
}

func TestAReportHasOnlyWhatTheQuerySelectsAndItsReaderMayRead(t *testing.T) {
	h := NewHistory(startMS)
	h.Record(startMS, []result.Activity{started("acme", "mail"), started("acme", "mail.bulk"), started("acme", "sms"),
		started("beta", "mail")})
	reader := &access.Principal{Grants: []access.Grant{
		{Role: access.Viewer, Tenants: []string{"acme"}, Queues: []string{"mail*"}},
		{Role: access.Worker, Tenants: []string{"*"}, Queues: []string{"*"}},
	}}
	for query, want := range map[Query]uint64{
		{}: 4, {Tenant: "acme"}: 3, {Queue: "mail"}: 2, {Tenant: "beta", Queue: "sms"}: 0,
		{Reader: reader}: 2, {Reader: reader, Queue: "mail"}: 1, {Reader: reader, Tenant: "beta"}: 0,
	} {
		if _, sum := report(h, query, time.Minute, startMS); sum.Started != want {
			t.Errorf("%+v: %d starts, want %d", query, sum.Started, want)
		}
	}
}

func TestSourcesBeyondTheLimitCountOnlyTowardsTheTotal(t *testing.T) {
	for _, queues := range []int{MaxSources, MaxSources + 1, 20_000} {
		h := NewHistory(startMS)
		for _, d := range []time.Duration{0, FinestStep} {
			for i := range queues {
				h.Record(at(d), []result.Activity{started("acme", fmt.Sprint("q", i))})
			}
		}
		for _, window := range []time.Duration{time.Minute, MaxWindow} {
			if r, sum := report(h, Query{}, window, at(FinestStep)); int(sum.Started) != 2*queues || r.Incomplete {
				t.Errorf("%d queues: %d starts in all, incomplete: %v", queues, sum.Started, r.Incomplete)
			}
			r, sum := report(h, Query{Tenant: "acme"}, window, at(FinestStep))
			if sum.Started != 2*MaxSources || r.Incomplete != (queues > MaxSources) {
				t.Errorf("%d queues: %d starts of the tenant, incomplete: %v", queues, sum.Started, r.Incomplete)
			}
		}
	}
}

func TestAQueryWithUnknownIntervalsIsNotServed(t *testing.T) {
	for _, q := range []Query{{StepMS: 0, Points: 1}, {StepMS: 5000, Points: 181}, {StepMS: 5000, Points: -1}} {
		if !NewHistory(startMS).Report(&q).Missing {
			t.Errorf("%+v was served", q)
		}
	}
}

func TestLatenessQuantilesLieInTheBucketOfTheTrueValue(t *testing.T) {
	var p Point
	if _, ok := p.LatenessQuantile(0.5); ok {
		t.Error("there is a median of nothing")
	}
	for range 98 {
		p.observeLateness(20)
	}
	p.observeLateness(4000)
	p.observeLateness(MaxWindow.Milliseconds())
	for q, want := range map[float64][2]time.Duration{
		0.5: {10 * time.Millisecond, 25 * time.Millisecond}, 0.99: {2500 * time.Millisecond, 5 * time.Second}, 1: {6 * time.Hour, 6 * time.Hour},
	} {
		if got, _ := p.LatenessQuantile(q); got < want[0] || got > want[1] {
			t.Errorf("quantile %v is %v, want it within %v", q, got, want)
		}
	}
}
