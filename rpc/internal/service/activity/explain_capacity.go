package activity

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	// betweenClaimsMS is how long after its last call a worker without leases is taken to be about to claim again.
	betweenClaimsMS = 2000
	// dispatchMS is how long a ready execution may take to reach a waiting worker if no limit applies.
	dispatchMS = 1000
)

const removeLimit = "Remove the limit, or give a higher one instead of 0"

func queueRate(name string) reads.RateLimit {
	return reads.RateLimit{Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: name}
}

func tenantRate(name string) reads.RateLimit {
	return reads.RateLimit{Of: storagev1.LimitOf_LIMIT_OF_TENANT, Name: name}
}

// capacity explains a due execution by the limits and the workers of its queue.
func (in *explainInput) capacity(e *storagev1.Execution) []finding {
	queue := e.Template.GetQueue()
	workers := in.workerShortage(queue)
	if in.isPaused(queue) {
		return workers
	}
	reached, suspected := in.limits(e)
	switch {
	case len(reached)+len(workers) > 0:
		return append(reached, workers...)
	case len(suspected) > 0 && e.State == storagev1.ExecutionState_EXECUTION_STATE_READY && in.NowMS-e.ReadyMs > dispatchMS:
		return suspected
	}
	return []finding{note(v1.Reason_REASON_READY, "%s is due, and a worker is taking work from queue %s. It starts when its turn comes.", runName(e), queue)}
}

// limits returns the limits that e is seen to be at, and those that it may be at. A high rate or a busy concurrency limit frees
// capacity every few milliseconds, so a snapshot can miss it. It shows only in work that waits although a worker is free.
func (in *explainInput) limits(e *storagev1.Execution) (reached, suspected []finding) {
	queue, key := e.Template.GetQueue(), e.Template.GetFairnessKey()
	l := settings.QueueLimits(in.Queues[queue])
	ofQueue := func(flag string, f finding) finding {
		return f.about("queue", queue).fix(removeLimit, command("queues update "+flag+" 0", queue))
	}
	addRate := func(nextMS int64, f finding) {
		if nextMS > in.NowMS {
			reached = append(reached, f.until(nextMS))
		} else {
			suspected = append(suspected, f)
		}
	}
	if rate := l.GetRate(); rate != nil {
		addRate(in.Usage.NextStartMS[queueRate(queue)],
			ofQueue("--rate", blocker(v1.Reason_REASON_QUEUE_RATE, "Queue %s is at its rate limit of %s.", queue, rateText(rate))))
	}
	if rate := settings.TenantLimits(in.Tenant).GetRate(); rate != nil {
		addRate(in.Usage.NextStartMS[tenantRate(e.Tenant)],
			blocker(v1.Reason_REASON_TENANT_RATE, "Tenant %s is at its rate limit of %s.", e.Tenant, rateText(rate)).
				about("tenant", e.Tenant).fix(removeLimit, command("tenants update --rate 0", e.Tenant)))
	}
	if rate := l.GetKeyRate(); rate != nil && key != "" {
		addRate(in.Keys[e].NextStartMS, ofQueue("--key-rate",
			blocker(v1.Reason_REASON_KEY_RATE, "The fairness key %q is at the rate limit of queue %s, %s for each key.", key, queue, rateText(rate))))
	}
	addConcurrency := func(running, limit uint32, f finding) {
		if running >= limit {
			reached = append(reached, f)
		} else if len(suspected) == 0 && 2*running >= limit-1 {
			suspected = append(suspected, f)
		}
	}
	if limit := l.GetConcurrency(); limit > 0 {
		addConcurrency(in.Usage.Running(queue), limit,
			ofQueue("--concurrency", blocker(v1.Reason_REASON_QUEUE_CONCURRENCY, "Queue %s is at its concurrency limit of %d.", queue, limit)))
	}
	if limit := l.GetKeyConcurrency(); limit > 0 && key != "" {
		addConcurrency(in.Keys[e].Running, limit, ofQueue("--key-concurrency",
			blocker(v1.Reason_REASON_KEY_CONCURRENCY, "The fairness key %q is at the concurrency limit of queue %s, %d for each key.", key, queue, limit)))
	}
	return reached, suspected
}

// workerShortage explains why no worker is asking for work from a queue. It returns nothing if one is.
func (in *explainInput) workerShortage(queue string) []finding {
	var busy int
	var latest *v1.ConnectedWorker
	for _, w := range in.Workers {
		switch lastMS := w.LastContactTime.AsTime().UnixMilli(); {
		case !slices.Contains(w.Queues, queue):
		case w.State == v1.WorkerState_WORKER_STATE_BUSY:
			busy++
		case w.State == v1.WorkerState_WORKER_STATE_WAITING || in.NowMS-lastMS < betweenClaimsMS:
			return nil
		case latest == nil || lastMS > latest.LastContactTime.AsTime().UnixMilli():
			latest = w
		}
	}
	f, remedy := blocker(v1.Reason_REASON_NO_WORKER, "No worker is serving queue %s.", queue), "Start a worker"
	switch {
	case busy == 1:
		f, remedy = blocker(v1.Reason_REASON_WORKERS_BUSY, "The only worker of queue %s is busy.", queue), "Start another worker"
	case busy > 1:
		f, remedy = blocker(v1.Reason_REASON_WORKERS_BUSY, "All %d workers of queue %s are busy.", busy, queue), "Start another worker"
	case latest != nil:
		f.Message += fmt.Sprintf(" The last one, %s, was seen at %s.", latest.Name, timeText(latest.LastContactTime.AsTime().UnixMilli()))
	}
	return []finding{f.about("queue", queue).fix(remedy+", with its program in place of COMMAND", "carillon work --queue "+usertext.ShellQuote(queue)+" -- COMMAND")}
}

// rateText writes a rate such as "5 starts per 10m".
func rateText(rate *storagev1.Rate) string {
	return fmt.Sprintf("%s per %s", count(uint64(rate.Starts), "start"), durationText(time.Duration(rate.PerMs)*time.Millisecond))
}

// durationText writes a duration without its trailing zero units, such as "1h" for "1h0m0s".
func durationText(d time.Duration) string {
	text := d.String()
	for _, zero := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, zero) {
			text = text[:len(text)-2]
		}
	}
	return text
}

func count(n uint64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
