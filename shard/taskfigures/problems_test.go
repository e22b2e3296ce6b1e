package taskfigures

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// phase is a number of minutes in each of which a task has the same runs.
type phase struct {
	minutes, successes, failures int
	runTime                      time.Duration
}

func TestProblemsAreChangesThatHaveNotEnded(t *testing.T) {
	const quick, slow = 200 * time.Millisecond, 2 * time.Second
	for name, c := range map[string]struct {
		phases []phase
		want   []string
	}{
		"steady":                      {[]phase{{100, 10, 0, quick}}, nil},
		"always a few failures":       {[]phase{{100, 9, 1, quick}}, nil},
		"one failure":                 {[]phase{{30, 2, 0, quick}, {1, 1, 1, quick}}, nil},
		"slower by very little":       {[]phase{{30, 10, 0, time.Millisecond}, {5, 10, 0, 50 * time.Millisecond}}, nil},
		"a deploy two minutes ago":    {[]phase{{100, 10, 0, quick}, {2, 0, 10, quick}}, []string{"failure rate rose from 0% to 100%"}},
		"slower in a young cluster":   {[]phase{{1, 10, 0, quick}, {1, 10, 0, slow}}, []string{"p50 run time rose from 200ms to 2s"}},
		"slower after a brief start":  {[]phase{{2, 10, 0, quick}, {14, 10, 0, slow}}, []string{"p50 run time rose from 200ms to 2s"}},
		"a deploy 25 minutes ago":     {[]phase{{30, 10, 0, quick}, {25, 0, 10, quick}}, []string{"failure rate rose from 0% to 100%"}},
		"slower for the whole window": {[]phase{{60, 5, 0, quick}, {61, 5, 0, slow}}, []string{"p50 run time rose from 200ms to 2s"}},
		"a new task that fails":       {[]phase{{3, 1, 1, quick}}, []string{"3 of 6 runs failed"}},
		"rolled back":                 {[]phase{{30, 10, 0, quick}, {20, 0, 10, slow}, {3, 10, 0, quick}}, nil},
		"both": {
			[]phase{{30, 10, 0, quick}, {3, 5, 5, slow}}, []string{"failure rate rose from 0% to 50%", "p50 run time rose from 200ms to 2s"},
		},
	} {
		s := newShard(t)
		for _, p := range c.phases {
			for range p.minutes {
				s.nowMS = roundDown(s.nowMS, minuteMS) + minuteMS
				for outcome, n := range map[storagev1.Outcome]int{succeeded: p.successes, failed: p.failures} {
					if n > 0 {
						s.run(p.runTime, outcome, s.repeat(n, "a")...)
					}
				}
			}
		}
		s.run(quick, succeeded, s.repeat(1000, "busy")...)
		first := s.list(s.query(time.Hour)).Tasks[0]
		var got []string
		for _, p := range first.Problems {
			got = append(got, p.Summary)
		}
		if !slices.Equal(got, c.want) || (first.Name == "a") != (c.want != nil) {
			t.Errorf("%s: the first task is %s with the problems %q, want %q", name, first.Name, got, c.want)
		}
	}
}

func TestOneRunOfANightlyJobShowsItsProblems(t *testing.T) {
	s := newShard(t)
	s.run(time.Minute, succeeded, s.job("report"))
	s.wait(24 * time.Hour)
	s.run(10*time.Minute, fatal, s.job("report"))
	s.wait(8 * time.Hour)
	problems := s.get(s.query(24*time.Hour), "report").Task.Problems
	if len(problems) != 2 || problems[0].Kind != beganFailing.kind || problems[1].Kind != slower.kind {
		t.Errorf("the problems are %v", problems)
	}
}

func TestVaryingRunTimesAreRarelyMistakenForAChange(t *testing.T) {
	const tasks = 100
	rng := rand.New(rand.NewPCG(1, 2))
	for _, perMinute := range []int{1, 5, 50} {
		mistaken := 0
		for range tasks {
			lengths := append(slices.Repeat([]int{1}, 61), 60)
			segments := make([]Sum, len(lengths))
			for i, minutes := range lengths {
				for range minutes * perMinute {
					// A tenth of the runs take more than 3.6 times the median, and one in fifty fails.
					ev := &storagev1.Event{Ended: succeeded, RunMs: int64(500 * math.Exp(rng.NormFloat64()))}
					if rng.IntN(50) == 0 {
						ev.Ended = failed
					}
					segments[i].add(ev, 1)
				}
			}
			mistaken += min(len(findProblems(segments, func(int) int64 { return 0 })), 1)
		}
		if mistaken > tasks/50 {
			t.Errorf("with %d runs a minute, %d of %d unchanged tasks have a problem", perMinute, mistaken, tasks)
		}
	}
}
