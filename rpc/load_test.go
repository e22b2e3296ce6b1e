package rpc

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/activity"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	loadExact     = carillonv1.LoadAccuracy_LOAD_ACCURACY_EXACT
	loadEstimated = carillonv1.LoadAccuracy_LOAD_ACCURACY_ESTIMATED
	loadPartial   = carillonv1.LoadAccuracy_LOAD_ACCURACY_PARTIAL
)

func loadRequest(horizon, width time.Duration) *carillonv1.GetUpcomingLoadRequest {
	return &carillonv1.GetUpcomingLoadRequest{Horizon: durationpb.New(horizon), BucketWidth: durationpb.New(width)}
}

// exactLoad repeats a request until its count is finished.
func (s *scene) exactLoad(req *carillonv1.GetUpcomingLoadRequest) *carillonv1.GetUpcomingLoadResponse {
	s.t.Helper()
	for range 1000 {
		if res := must(s.services.activity.GetUpcomingLoad(s.t.Context(), req)); res.Accuracy == loadExact {
			s.services.activity.Counter = reads.NewLoadCounter(s.b, schedule.Builtin(), reads.DefaultLoadBudget)
			return res
		}
	}
	s.t.Fatal("the count does not end")
	return nil
}

func (s *scene) wantLoad(req *carillonv1.GetUpcomingLoadRequest, wantOneShot, wantRecurring uint64) {
	s.t.Helper()
	if oneShot, recurring := loadTotals(s.exactLoad(req)); oneShot != wantOneShot || recurring != wantRecurring {
		s.t.Errorf("%v: %d one-shot and %d recurring, want %d and %d", req, oneShot, recurring, wantOneShot, wantRecurring)
	}
}

func loadTotals(res *carillonv1.GetUpcomingLoadResponse) (oneShot, recurring uint64) {
	for _, b := range res.Buckets {
		oneShot, recurring = oneShot+b.OneShot, recurring+b.Recurring
	}
	return oneShot, recurring
}

func cronInZone(zone, line string) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Lines: []string{line}, Zone: zone}}}
}

// Every minute is compared with a plain walk over each job's own timetable.
func TestUpcomingLoadHasEveryOccurrenceInItsMinute(t *testing.T) {
	s := newScene(t, 3)
	s.b.pass(12_345)
	nowMS := s.b.NowMS()
	interval := func(d time.Duration) *carillonv1.Schedule {
		return every(&carillonv1.Every{Interval: durationpb.New(d)})
	}
	limited, bounded := cronInZone("UTC", "*/10 * * * *"), cronInZone("UTC", "*/10 * * * *")
	limited.GetCron().MaxRuns = 4
	bounded.GetCron().Start, bounded.GetCron().End = convert.Time(nowMS+3_600_000), convert.Time(nowMS+7_200_000)
	schedules := []*carillonv1.Schedule{
		cronInZone("UTC", "0 * * * *"), cronInZone("Asia/Kolkata", "0 * * * *"), cronInZone("America/New_York", "30 2 * * *"),
		cronInZone("UTC", "*/20 5 * * * *"), cronInZone("UTC", "0 0 29 2 *"), limited, bounded,
		interval(7 * time.Second), interval(20 * time.Second), interval(90 * time.Second), interval(61_001 * time.Millisecond), interval(5 * time.Hour),
		every(&carillonv1.Every{Interval: durationpb.New(time.Second), MaxRuns: 150}),
		every(&carillonv1.Every{Interval: durationpb.New(time.Minute), Start: convert.Time(nowMS + 600_000), End: convert.Time(nowMS + 1_800_000)}),
	}
	const horizon = 26 * time.Hour
	endMS := (nowMS + horizon.Milliseconds() + 2*60_000 - 1) / (2 * 60_000) * (2 * 60_000)
	perMinute := map[int64]uint64{}
	for i, when := range schedules {
		for k, spread := range []time.Duration{0, 0, 45 * time.Second, 45 * time.Second, 3 * time.Hour, 3 * time.Hour} {
			id := fmt.Sprintf("job-%d-%d", i, k)
			when.Spread = durationpb.New(spread)
			s.create(&carillonv1.JobSpec{Id: id, Schedule: when})
			if err := s.b.View(t.Context(), s.b.ShardOf(limits.DefaultName, id), false, func(r rows.Reader) error {
				stored, runs := rows.ReadJob(r, limits.DefaultName, id).Schedule, uint64(0)
				for nominal := range timetable.Of(schedule.Builtin(), stored, nowMS).All(nowMS) {
					if runs++; nominal+stored.OffsetMs >= endMS || runs == timetable.MaxRuns(stored)+1 && runs > 1 {
						break
					}
					perMinute[(nominal+stored.OffsetMs)/60_000]++
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, b := range s.exactLoad(loadRequest(horizon, 2*time.Minute)).Buckets {
		minute := b.StartTime.Seconds / 60
		first, second := perMinute[minute], perMinute[minute+1]
		peak := minute
		if second > first {
			peak++
		}
		if b.Recurring != first+second || b.OneShot != 0 || b.PeakMinuteRuns != max(first, second) || b.PeakMinute.GetSeconds() != 60*peak {
			t.Fatalf("got %v, want %d and %d runs in its minutes", b, first, second)
		}
		maps.DeleteFunc(perMinute, func(m int64, _ uint64) bool { return m == minute || m == minute+1 })
	}
	if len(perMinute) > 0 {
		t.Errorf("%d minutes are in no bucket", len(perMinute))
	}
}

// Few timers are looked up and many are scanned. Both ways must agree.
func TestUpcomingLoadCountsPendingOneShotJobsAndRetries(t *testing.T) {
	for _, n := range []int{3, 150} {
		s := newScene(t, 1)
		s.finishAll(s.startInQueue("mail", "retry", 2), failForAnHour)
		s.startInQueue("mail", "running", 1)
		s.fillQueue("mail", "soon", n, 2*time.Hour)
		s.fillQueue("other", "other", 1, 2*time.Hour)
		s.fillQueue("mail", "late", 1, 48*time.Hour)
		s.create(&carillonv1.JobSpec{Id: "foreign", Tenant: "acme", Queue: "mail", Schedule: in(2 * time.Hour)})
		runs, _ := s.upcomingRuns(&carillonv1.ListUpcomingRunsRequest{Queue: "mail"})
		must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: runs[2].ExecutionId}))
		must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: runs[3].JobId}))

		s.wantLoad(&carillonv1.GetUpcomingLoadRequest{}, uint64(n+1), 0)
		s.wantLoad(&carillonv1.GetUpcomingLoadRequest{Queue: "mail"}, uint64(n), 0)
		s.wantLoad(&carillonv1.GetUpcomingLoadRequest{Tenant: "acme"}, 1, 0)
		s.wantLoad(&carillonv1.GetUpcomingLoadRequest{Tenant: "nobody"}, 0, 0)
		s.wantLoad(loadRequest(72*time.Hour, time.Hour), uint64(n+2), 0)
	}
}

func TestUpcomingLoadLeavesOutRunsDuringAPause(t *testing.T) {
	labels := map[string]string{"team": "a"}
	for name, pause := range map[string]func(s *scene, until *timestamppb.Timestamp){
		"job": func(s *scene, until *timestamppb.Timestamp) {
			for _, id := range []string{"early", "late", "hourly"} {
				must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: id, Until: until}))
			}
		},
		"queue": func(s *scene, until *timestamppb.Timestamp) {
			must(s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q", Paused: true, PauseUntil: until}}))
		},
		"rule": func(s *scene, until *timestamppb.Timestamp) {
			rule := &carillonv1.PauseRule{Id: "r", Label: []string{"team=a"}, Until: until}
			must(s.services.pauses.CreatePauseRule(t.Context(), &carillonv1.CreatePauseRuleRequest{Rule: rule}))
		},
		"tenant": func(s *scene, until *timestamppb.Timestamp) {
			tenant := &carillonv1.Tenant{Name: limits.DefaultName, Paused: true, PauseUntil: until}
			must(s.services.tenants.CreateTenant(t.Context(), &carillonv1.CreateTenantRequest{Tenant: tenant}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, c := range []struct {
				until              *timestamppb.Timestamp
				oneShot, recurring uint64
			}{{nil, 0, 0}, {convert.Time(startMS + 150*60_000), 1, 3}} {
				s := newScene(t, 2)
				hourly := every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})
				for id, schedule := range map[string]*carillonv1.Schedule{"early": in(time.Hour), "late": in(4 * time.Hour), "hourly": hourly} {
					s.create(&carillonv1.JobSpec{Id: id, Queue: "q", Labels: labels, Schedule: schedule})
				}
				req := loadRequest(330*time.Minute, time.Minute)
				s.wantLoad(req, 2, 5)
				s.create(&carillonv1.JobSpec{Id: "unrelated", Queue: "other", Schedule: in(time.Hour)})
				if name != "tenant" {
					c.oneShot++
				}
				pause(s, c.until)
				s.wantLoad(req, c.oneShot, c.recurring)
			}
		})
	}
}

// rowCounter counts the rows that are read through it.
type rowCounter struct {
	shard.Source
	rows atomic.Int64
}

func (c *rowCounter) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	return c.Source.View(ctx, shard, stale, func(r rows.Reader) error {
		return fn(countedRows{r, &c.rows})
	})
}

type countedRows struct {
	rows.Reader
	rows *atomic.Int64
}

func (c countedRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	c.Reader.Scan(start, end, func(key, value []byte) bool { c.rows.Add(1); return fn(key, value) })
}

func slowLoadCounter(shards shard.Source, rows int) *reads.LoadCounter {
	return reads.NewLoadCounter(shards, schedule.Builtin(), reads.LoadBudget{Probe: 200, MinProbe: 1, Step: 100, Rows: rows, Duration: time.Hour})
}

func TestALargeLoadIsCountedOverSeveralBoundedCalls(t *testing.T) {
	const shards, jobs = 4, 2000
	s := newScene(t, shards)
	s.fillQueue("q", "job", jobs, time.Hour)
	load, reads := s.services.activity, &rowCounter{Source: s.b}
	load.Counter = slowLoadCounter(reads, 400)
	var accuracies []carillonv1.LoadAccuracy
	for req := loadRequest(2*time.Hour, time.Hour); len(accuracies) == 0 || accuracies[len(accuracies)-1] != loadExact; {
		res := must(load.GetUpcomingLoad(t.Context(), req))
		if rows := reads.rows.Swap(0); rows > 720 || len(accuracies) > 100 {
			t.Fatalf("call %d read %d rows", len(accuracies), rows)
		}
		total, _ := loadTotals(res)
		if res.Accuracy == loadEstimated && (total < jobs*8/10 || total > jobs*12/10) || res.Accuracy == loadExact && total != jobs ||
			(res.CountedShards == shards) != (res.Accuracy == loadExact) || res.TotalShards != shards {
			t.Errorf("%d runs in %v", total, res)
		}
		accuracies = append(accuracies, res.Accuracy)
	}
	if accuracies[0] != loadPartial || accuracies[len(accuracies)-2] != loadEstimated {
		t.Errorf("the accuracies were %v", accuracies)
	}

	req := loadRequest(2*time.Hour, time.Hour)
	if res := must(load.GetUpcomingLoad(t.Context(), req)); res.Accuracy != loadExact || reads.rows.Load() > 0 {
		t.Errorf("the finished count was not reused: %v", res)
	}
	s.b.pass(15 * 60_000)
	if res := must(load.GetUpcomingLoad(t.Context(), req)); res.Accuracy != loadPartial || res.CountTime.AsTime().UnixMilli() != s.b.NowMS() {
		t.Errorf("an old count was reused: %v", res)
	}
}

func TestASmallLoadIsCountedAgainOnEveryCall(t *testing.T) {
	s := newScene(t, 2)
	for n := range uint64(3) {
		res := must(s.services.activity.GetUpcomingLoad(t.Context(), &carillonv1.GetUpcomingLoadRequest{}))
		if total, _ := loadTotals(res); total != n || res.Accuracy != loadExact || res.BucketWidth.AsDuration() != 30*time.Minute {
			t.Errorf("with %d jobs: %v", n, res)
		}
		s.create(&carillonv1.JobSpec{Schedule: in(time.Hour)})
	}
}

func TestJobsUnderOneTagAreNotMultipliedByTheShards(t *testing.T) {
	s := newScene(t, 4)
	s.fillQueue("q", "{a}job", 500, time.Hour)
	s.services.activity.Counter = slowLoadCounter(s.b, 100)
	for res := (&carillonv1.GetUpcomingLoadResponse{}); res.Accuracy != loadExact; {
		res = must(s.services.activity.GetUpcomingLoad(t.Context(), &carillonv1.GetUpcomingLoadRequest{}))
		if total, _ := loadTotals(res); total > 500 || res.Accuracy == loadExact && total != 500 {
			t.Fatalf("%d runs with accuracy %v", total, res.Accuracy)
		}
	}
}

func TestACronJobThatRunsEverySecondIsCounted(t *testing.T) {
	s := newScene(t, 2)
	s.create(&carillonv1.JobSpec{Schedule: cronInZone("UTC", "* * * * * *")})
	if b := s.exactLoad(loadRequest(12*time.Hour, time.Hour)).Buckets[5]; b.Recurring != 3600 || b.PeakMinuteRuns != 60 {
		t.Errorf("got %v", b)
	}
}

func TestUpcomingLoadChecksItsLimits(t *testing.T) {
	s := newScene(t, 1)
	for _, req := range []*carillonv1.GetUpcomingLoadRequest{
		loadRequest(time.Minute, time.Minute), loadRequest(activity.MaxLoadHorizon, 24*time.Hour), loadRequest(24*time.Hour, time.Minute),
		{Horizon: durationpb.New(activity.MaxLoadHorizon)},
	} {
		res := s.exactLoad(req)
		if end := res.Buckets[len(res.Buckets)-1].StartTime.AsTime().Add(res.BucketWidth.AsDuration()); end.Sub(res.CountTime.AsTime()) <
			req.Horizon.AsDuration() {
			t.Errorf("%v ends at %v", req, end)
		}
	}
	for text, req := range map[string]*carillonv1.GetUpcomingLoadRequest{
		"horizon is 59s":          {Horizon: durationpb.New(59 * time.Second)},
		"horizon":                 loadRequest(activity.MaxLoadHorizon+time.Second, time.Hour),
		"bucket_width is 0s":      loadRequest(time.Hour, 0),
		"bucket_width":            loadRequest(time.Hour, 24*time.Hour+time.Minute),
		"whole number of minutes": loadRequest(time.Hour, 90*time.Second),
		"more than 1440 buckets":  loadRequest(24*time.Hour+time.Second, time.Minute),
		"queue":                   {Queue: "no spaces"},
	} {
		_, err := s.services.activity.GetUpcomingLoad(t.Context(), req)
		if wantCode(t, err, connect.CodeInvalidArgument); err != nil && !strings.Contains(err.Error(), text) {
			t.Errorf("%q is missing in %v", text, err)
		}
	}
}

func TestUpcomingLoadNeedsEveryQueueThatItCounts(t *testing.T) {
	g := newGuardedScene(t)
	g.create(&carillonv1.JobSpec{Tenant: "acme", Queue: "mail", Schedule: in(time.Hour)})
	shows(t, g.as("producer", "GET /v1/upcoming/load?tenant=acme&queue=mail", "", http.StatusOK), `"oneShot":"1"`)
	g.as("producer", "GET /v1/upcoming/load?tenant=acme", "", http.StatusForbidden)
	g.as("producer", "GET /v1/upcoming/load?tenant=acme&queue=billing", "", http.StatusForbidden)
}
