package taskfigures

import (
	"fmt"
	"math"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A window's average hides a change that is a few minutes old, and a new cluster has no period before the window. So each boundary between
// two segments is tried as the time of a change, the oldest first.

const (
	// enoughRuns is how many runs give a reliable median, and how many of the latest runs show whether a problem is over. The 95th
	// percentile needs enoughForP95.
	enoughRuns   = 20
	enoughForP95 = 200

	// A task fails if it has a dead letter or minFailures failures, and a rate of failingRate. A rate of minFailureRate is enough if
	// that is failureFactor times the earlier one.
	minFailures    = 3
	failingRate    = 0.25
	minFailureRate = 0.05
	failureFactor  = 3

	// A task is slower if its run time has grown by slowerFactor, and by minSlowerMS. That must be minSlowerOnceMS if there are fewer than
	// minSlowRuns runs to show it, as for a nightly job.
	slowerFactor    = 2
	minSlowerMS     = 100
	minSlowRuns     = 3
	minSlowerOnceMS = 10_000
)

// rule is one way in which a task can get worse.
type rule struct {
	kind carillonv1.TaskProblemKind
	// compare describes the problem if the recent runs have it, and otherwise returns "".
	compare func(recent, earlier *Sum) string
	// shows reports whether a part of the recent runs has the symptom. It asks for less evidence than compare.
	shows func(part, earlier *Sum) bool
}

var (
	beganFailing = rule{carillonv1.TaskProblemKind_TASK_PROBLEM_KIND_BEGAN_FAILING, compareFailureRates, hasRisingFailureRate}
	failing      = rule{carillonv1.TaskProblemKind_TASK_PROBLEM_KIND_FAILING, describeFailures, hasHighFailureRate}
	slower       = rule{carillonv1.TaskProblemKind_TASK_PROBLEM_KIND_SLOWER, compareRunTimes, hasSlowRuns}
)

// findProblems judges the segments of a history.
func findProblems(segments []Sum, startMS func(segment int) int64) (problems []*carillonv1.TaskProblem) {
	for _, alternatives := range [][]rule{{beganFailing, failing}, {slower}} {
		for _, r := range alternatives {
			if p := r.find(segments, startMS); p != nil {
				problems = append(problems, p)
				break
			}
		}
	}
	return problems
}

// find returns the problem with the earliest segment that shows it and from which on the runs have it, provided that the latest runs still
// show it.
func (r rule) find(segments []Sum, startMS func(segment int) int64) *carillonv1.TaskProblem {
	earlier := &Sum{}
	for first := len(segments) - 2; first >= 0; first-- {
		earlier.merge(&segments[first+1])
		if segments[first].runs() == 0 || !r.shows(&segments[first], earlier) {
			continue
		}
		recent := total(segments[:first+1])
		if summary := r.compare(recent, earlier); summary != "" && r.shows(latest(segments[:first+1]), earlier) {
			return &carillonv1.TaskProblem{
				Kind: r.kind, Summary: summary, Since: timeOf(startMS(first)), Recent: recent.figures(), Earlier: earlier.figures(),
			}
		}
	}
	return nil
}

// latest returns the sum of the newest segments that have enough runs.
func latest(segments []Sum) *Sum {
	sum := &Sum{}
	for i := 0; i < len(segments) && sum.decided() < enoughRuns; i++ {
		sum.merge(&segments[i])
	}
	return sum
}

func hasEnoughFailures(s *Sum) bool { return s.failures() >= minFailures || s.Dead > 0 }

func hasRisingFailureRate(part, earlier *Sum) bool {
	return part.failureRate() >= max(minFailureRate, failureFactor*earlier.failureRate())
}

func compareFailureRates(recent, earlier *Sum) string {
	isNew := earlier.decided() > 0 && (recent.failureRate() >= failingRate || isBeyondChance(recent, earlier))
	if !isNew || !hasEnoughFailures(recent) || !hasRisingFailureRate(recent, earlier) {
		return ""
	}
	return fmt.Sprintf("failure rate rose from %.0f%% to %.0f%%", 100*earlier.failureRate(), 100*recent.failureRate())
}

// isBeyondChance reports whether the recent failures are five standard deviations above those that the earlier rate predicts. The margin
// is wide because many boundaries are tried. That rate gets one more failure, because a few successes do not show that it was 0.
func isBeyondChance(recent, earlier *Sum) bool {
	expected := float64(recent.decided()) * float64(earlier.failures()+1) / float64(earlier.decided()+1)
	return float64(recent.failures()) >= expected+5*math.Sqrt(expected)
}

func hasHighFailureRate(part, _ *Sum) bool { return part.failureRate() >= failingRate }

func describeFailures(recent, _ *Sum) string {
	if !hasEnoughFailures(recent) || !hasHighFailureRate(recent, nil) {
		return ""
	}
	return fmt.Sprintf("%d of %d runs failed", recent.failures(), recent.decided())
}

func isSlower(ms, earlierMS int64) bool {
	return ms >= max(slowerFactor*earlierMS, earlierMS+minSlowerMS)
}

func hasSlowRuns(part, earlier *Sum) bool {
	now, before := &part.RunTime, &earlier.RunTime
	return isSlower(now.quantile(0.5), before.quantile(0.5)) || isSlower(now.quantile(0.95), before.quantile(0.95))
}

func compareRunTimes(recent, earlier *Sum) string {
	now, before := &recent.RunTime, &earlier.RunTime
	fewest, median := min(now.count(), before.count()), now.quantile(0.5)
	switch {
	case fewest == 0, now.count() < minSlowRuns && median < before.maxMS+minSlowerOnceMS:
		return ""
	// Few runs may all be slow by chance, so they are compared with the slow ones among the earlier runs.
	case isSlower(median, before.quantile(0.95)),
		fewest >= enoughRuns && isSlower(median, before.quantile(0.5)) && median > before.quantile(0.75):
		return fmt.Sprintf("p50 run time rose from %s to %s", brief(before.quantile(0.5)), brief(median))
	case fewest >= enoughForP95 && isSlower(now.quantile(0.95), before.quantile(0.99)):
		return fmt.Sprintf("p95 run time rose from %s to %s", brief(before.quantile(0.95)), brief(now.quantile(0.95)))
	}
	return ""
}

// brief leaves out the digits that are beyond a histogram's accuracy.
func brief(ms int64) time.Duration {
	d := time.Duration(ms) * time.Millisecond
	switch {
	case d >= 10*time.Second:
		return d.Round(time.Second)
	case d >= time.Second:
		return d.Round(100 * time.Millisecond)
	}
	return d
}
