package bench

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

const (
	scaleWorkload = "scale"
	// scaleChunk is the number of jobs whose due times are shuffled together. Each chunk is due after the previous one, like the
	// jobs of a producer that schedules a fixed time ahead. Intake is measured on the last chunk of each size.
	scaleChunk     = 1_000_000
	scaleChunkSpan = 15 * time.Minute
	// scaleCacheBytesPerJob sizes the block cache so that it holds the Bloom filters and indexes of the largest size. It is the
	// rule in docs/capacity.md.
	scaleCacheBytesPerJob = 4
	minScaleCacheBytes    = 64 << 20
)

// scaleServerArgs returns the server's flags, which are the same for all sizes. Background verification is off, because it would
// disturb the measurements at arbitrary times. The verification that is measured may use a whole core.
func scaleServerArgs(s *session) []string {
	cache := max(minScaleCacheBytes, scaleCacheBytesPerJob*int64(s.n))
	return []string{"--cache-bytes", strconv.FormatInt(cache, 10), "--verify-every", "0", "--verify-cpu-percent", "100"}
}

// scaleSizes returns the store sizes that are measured on the way to n jobs.
func scaleSizes(n int) (sizes []int) {
	for _, size := range []int{n / 100, n / 10, n} {
		if size > 0 {
			sizes = append(sizes, size)
		}
	}
	return sizes
}

// runScale grows one store to a hundredth, a tenth and all of the session's jobs, and returns a result for each size.
func runScale(ctx context.Context, s *session) ([]Result, error) {
	empty, err := diskBytes(s.fleet.dir)
	if err != nil {
		return nil, err
	}
	g := &growingStore{session: s, emptyBytes: empty, nextDue: time.Now().Add(storeAhead)}
	var results []Result
	for _, size := range scaleSizes(s.n) {
		r := s.result(size)
		for _, measure := range []func(context.Context, *Result) error{g.grow, g.footprint, g.lateness, s.crash, s.verify, s.backUp} {
			if err := measure(ctx, &r); err != nil {
				return nil, fmt.Errorf("at %d jobs: %w", size, err)
			}
		}
		// The largest size takes hours, so the smaller ones are logged as soon as they are known.
		line, err := r.line()
		if err != nil {
			return nil, err
		}
		s.log.Info("measured a size", "result", string(line[:len(line)-1]))
		results = append(results, r)
	}
	return results, nil
}

// growingStore is the state of a scale run.
type growingStore struct {
	session *session
	// emptyBytes is the disk use before the first job.
	emptyBytes int64
	// pending counts the jobs that are due after the run, and nextDue is when those of the next chunk begin.
	pending int
	nextDue time.Time
}

// grow adds jobs until r.N are pending, and records the rate and cost of the last chunk.
func (g *growingStore) grow(ctx context.Context, r *Result) error {
	s := g.session
	for g.pending < r.N {
		n := (r.N-g.pending-1)%scaleChunk + 1 // a partial chunk comes first, so that the measured one is whole
		s.log.Info("creating jobs", "stored", g.pending, "of", r.N, "last_chunk", g.pending+n == r.N)
		chunk := &creates{plan: s.plan(n, uniform(g.nextDue, scaleChunkSpan, n)), print: &s.print}
		p, err := s.measure(ctx, func() error { return createBatches(ctx, s.producers, chunk) })
		if err != nil {
			return err
		}
		r.cost(p, n)
		r.JobsPerSecond = perSecond(n, p.elapsed())
		g.pending, g.nextDue = g.pending+n, g.nextDue.Add(scaleChunkSpan)
	}
	return nil
}

// footprint records the server's peak memory since its last start, and its memory and disk use at rest.
func (g *growingStore) footprint(ctx context.Context, r *Result) error {
	s := g.session
	s.log.Info("waiting for compactions to settle")
	disk, memory, err := s.settled(ctx)
	if err != nil {
		return err
	}
	peak, err := peakMemory(s.fleet.pids())
	r.DiskBytesPerJob = ratio(float64(disk-g.emptyBytes), float64(r.N))
	r.ServerRSSMB, r.ServerPeakRSSMB = megabytes(memory), megabytes(peak)
	return err
}

// lateness runs further jobs at the session's rate, and records their lateness and the checks of their delivery.
func (g *growingStore) lateness(ctx context.Context, r *Result) error {
	s := g.session
	n := max(1, int(float64(s.rate)*s.span.Seconds()))
	// Intake varies more in a large store than after a warm-up, so only half of the measured rate is counted on.
	start := s.foresee(n, value(r.JobsPerSecond)/2)
	l, due := newLedger(s.plan(n, uniform(start, s.span, n)), n), s.result(n)
	if err := s.createDue(ctx, &due, l, start); err != nil {
		return err
	}
	if _, err := s.measureDue(ctx, &due, l, start, duePace); err != nil {
		return err
	}
	r.LatenessMS, r.DueCPUMicrosPerJob = due.LatenessMS, due.ServerCPUMicrosPerJob
	r.judge(tally{
		duplicates: due.Duplicates, lost: due.Lost, early: due.Early, corrupt: due.Corrupt, redelivered: due.Redelivered, examples: due.Examples,
	})
	return nil
}
