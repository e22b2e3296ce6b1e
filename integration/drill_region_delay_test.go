package integration

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// The home runs jobs with and without a delay between the regions, and the drill logs the figures for docs/performance.md. Many short
// periods alternate, so that other work on the machine and the growing store affect both sides alike.
func TestDrillTheHomeIsLoadedWithADistantStandby(t *testing.T) {
	if drillLength(t) == 0 {
		t.Skip("it runs in make drills")
	}
	const pairs = 30
	r := startTwoRegions(t, "--shards", "1")
	load := startClosedLoop(t, r.only(r.eu).failoverClient())
	roundTrips := []time.Duration{0, regionRoundTrip}
	for _, producers := range []int{16, 512} {
		all, p99s := map[time.Duration][]time.Duration{}, map[time.Duration][]time.Duration{}
		for range pairs {
			for _, roundTrip := range roundTrips {
				r.delayLink(roundTrip)
				latencies := load.measureASecond(producers)
				all[roundTrip], p99s[roundTrip] = append(all[roundTrip], latencies...), append(p99s[roundTrip], latencyPercentile(latencies, 99))
			}
			slices.Reverse(roundTrips)
		}
		for _, roundTrip := range roundTrips {
			t.Logf("%d producers, round trip %v: %d jobs/s, p50 %v, p99 %v, median p99 of a period %v", producers, roundTrip, len(all[roundTrip])/pairs,
				latencyPercentile(all[roundTrip], 50), latencyPercentile(all[roundTrip], 99), latencyPercentile(p99s[roundTrip], 50))
		}
		r.us[0].awaitStandbys(time.Now())
	}
}

// closedLoop is a load in which each producer creates its next job when a worker has started the previous one.
type closedLoop struct {
	t      *testing.T
	client *client.Client
	lastID atomic.Int64
	// started maps the id of each waiting job to a channel that its handler closes.
	started sync.Map
}

func startClosedLoop(t *testing.T, c *client.Client) *closedLoop {
	l := &closedLoop{t: t, client: c}
	config := client.WorkerConfig{Queues: []string{"work"}, Concurrency: 1000, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	inBackground(t, 1, func(ctx context.Context, _ int) {
		if err := client.NewWorker(c, config, l.handle).Run(ctx); err != nil {
			t.Error(err)
		}
	})
	return l
}

func (l *closedLoop) handle(_ context.Context, e *client.Execution) ([]byte, error) {
	if started, ok := l.started.LoadAndDelete(e.JobID); ok {
		close(started.(chan struct{}))
	}
	return nil, nil
}

// measureASecond returns the time from create to start of each job that is created in one second. A warm-up first fills the link.
func (l *closedLoop) measureASecond(producers int) []time.Duration {
	ctx, cancel := context.WithTimeout(l.t.Context(), hangTimeout)
	defer cancel()
	from := time.Now().Add(2 * regionRoundTrip)
	latencies, errs := make([][]time.Duration, producers), make([]error, producers)
	var running sync.WaitGroup
	for i := range producers {
		running.Go(func() {
			for began := time.Now(); errs[i] == nil && began.Sub(from) < time.Second; began = time.Now() {
				if errs[i] = l.runJob(ctx); began.After(from) {
					latencies[i] = append(latencies[i], time.Since(began))
				}
			}
		})
	}
	running.Wait()
	for _, err := range errs {
		requireOK(l.t, err)
	}
	return slices.Concat(latencies...)
}

func (l *closedLoop) runJob(ctx context.Context) error {
	id, started := fmt.Sprint("job-", l.lastID.Add(1)), make(chan struct{})
	l.started.Store(id, started)
	if _, err := l.client.Create(ctx, client.Job{ID: id, Queue: "work", Payload: make([]byte, 100)}); err != nil {
		return err
	}
	select {
	case <-started:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for %s to start: %w", id, ctx.Err())
	}
}

// latencyPercentile returns 0 if there are no samples.
func latencyPercentile(samples []time.Duration, percent int) time.Duration {
	if len(samples) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(samples))[len(samples)*percent/100].Round(100 * time.Microsecond)
}
