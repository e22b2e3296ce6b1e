package console

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/console/internal/jobform"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobSettings is a job's definition in words.
type jobSettings struct {
	Scheduling, Delivery []fact
	Payload              storedValue
}

var (
	catchUpInWords = map[v1.CatchUp]string{
		v1.CatchUp_CATCH_UP_NONE:   "Skip them",
		v1.CatchUp_CATCH_UP_LATEST: "Run the latest and skip the others",
		v1.CatchUp_CATCH_UP_ALL:    "Run all of them",
	}
	overlapInWords = map[v1.Overlap]string{
		v1.Overlap_OVERLAP_SKIP:           "Skip the new run",
		v1.Overlap_OVERLAP_QUEUE_ONE:      "Queue one new run and skip further ones",
		v1.Overlap_OVERLAP_QUEUE_ALL:      "Queue up to 100 new runs",
		v1.Overlap_OVERLAP_CANCEL_RUNNING: "Cancel the earlier run",
	}
	repeatInWords = map[v1.Repeat]string{v1.Repeat_REPEAT_LAST: "Run the second time only", v1.Repeat_REPEAT_BOTH: "Run both times"}
)

func newJobSettings(r *request, job *v1.Job) *jobSettings {
	return &jobSettings{
		Scheduling: withValues(schedulingFacts(job)), Delivery: withValues(deliveryFacts(job)),
		Payload: newStoredValue("Payload", job.Payload, r.link("download", "job", job.Id, "field", "payload")),
	}
}

func withValues(facts []fact) []fact {
	return slices.DeleteFunc(facts, func(f fact) bool { return f.Value == "" })
}

func schedulingFacts(job *v1.Job) []fact {
	var facts []fact
	if c := job.Schedule.GetCron(); c != nil {
		gap := "Run right after the gap"
		if c.Gap == v1.Gap_GAP_SKIP {
			gap = "Skip the run"
		}
		facts = []fact{
			{"Cron expression", strings.Join(c.Lines, "; ")},
			{"Time zone", cmp.Or(c.Zone, "UTC")},
			{"If daylight saving time skips a time", gap},
			{"If it repeats a time", cmp.Or(repeatInWords[c.Repeat], "Run the first time only")},
		}
	}
	missed := catchUpInWords[job.CatchUp]
	if job.CatchUp == v1.CatchUp_CATCH_UP_ALL && job.CatchUpPerMinute > 0 {
		missed += fmt.Sprintf(", %s per minute", formatCount(job.CatchUpPerMinute))
	}
	facts = slices.Concat(facts, []fact{{"Missed runs", missed}}, plainFacts(job, jobform.MissedRuns))
	if isRecurring(job) {
		overlap, failures := cmp.Or(overlapInWords[job.Overlap], "Run both"), "Never"
		if job.Overlap > v1.Overlap_OVERLAP_ALLOW && !job.StrictOverlap {
			overlap += " (manual runs do not count)"
		}
		if job.PauseAfterFailures > 0 {
			failures = "After " + plural(job.PauseAfterFailures, "dead letter") + " in a row"
		}
		facts = append(facts, fact{"If the previous run has not ended", overlap}, fact{"Pause on failures", failures})
	}
	return append(facts, fact{"Unique key", job.UniqueKey}, fact{"Debounce key", job.DebounceKey})
}

func retryFacts(retry *v1.RetryPolicy) []fact {
	backoff := fmt.Sprintf("%s, multiplied by %s each time, up to %s", formatDuration(retry.GetFirstDelay().AsDuration()),
		strconv.FormatFloat(float64(retry.GetFactorThousandths())/1000, 'f', -1, 64), formatDuration(retry.GetMaxDelay().AsDuration()))
	return []fact{{"Attempts", "At most " + formatCount(retry.GetMaxAttempts())}, {"Delay between attempts", backoff}}
}

func deliveryFacts(job *v1.Job) []fact {
	attempts := retryFacts(job.Retry)
	if job.AtMostOnce {
		attempts = []fact{{"Attempts", "At most once: an attempt that does not succeed becomes a dead letter"}}
	}
	return slices.Concat([]fact{
		{"Queue", job.Queue},
		{"Priority", fmt.Sprintf("%d (0 is the lowest, 9 the highest)", job.GetPriority())},
		{"Fairness key", job.FairnessKey},
	}, attempts, plainFacts(job, jobform.Retries), plainFacts(job, jobform.Other), []fact{
		{"Content type", job.ContentType},
		{"Payload reference", job.PayloadRef},
	})
}

func plainFacts(job *v1.Job, section jobform.Section) (facts []fact) {
	for _, f := range section.Facts(job, formatDuration) {
		facts = append(facts, fact(f))
	}
	return facts
}
