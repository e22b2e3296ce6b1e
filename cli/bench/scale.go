package bench

import (
	"context"
	"errors"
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
	// scaleAhead is when the first stored job is due. A run can be resumed until then.
	scaleAhead = 365 * 24 * time.Hour
	// scaleJobsPerShard is the size above which a server splits a shard by default.
	scaleJobsPerShard = 5_000_000
)

func (c *Config) validateScale() error {
	switch isScale := c.Workload == scaleWorkload; {
	case isScale && (c.Nodes > 1 || c.Secure):
		return fmt.Errorf("workload: %s measures one node and cannot be combined with --nodes or --secure", scaleWorkload)
	case !isScale && c.Dir != "":
		return fmt.Errorf("dir: applies only to %s", scaleWorkload)
	case !isScale && c.HashedIDs:
		return fmt.Errorf("hashed-ids: applies only to %s", scaleWorkload)
	case c.Dir != "" && (c.Encrypt || c.Repeat > 1):
		return errors.New("dir: cannot be combined with --encrypt or --repeat")
	}
	return nil
}

// scaleShards returns the number of shards that automatic splits produce for n jobs. The server has them from the start and does
// not split, so that the sizes differ only in their jobs, and no measurement competes with the copying of a shard.
func scaleShards(n int) int {
	shards := 1
	for shards*scaleJobsPerShard < n {
		shards *= 2
	}
	return shards
}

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
func runScale(ctx context.Context, s *session) (_ []Result, err error) {
	g := &growingStore{session: s, scaleProgress: s.progress, earlierProbes: s.progress.Probes}
	if g.EmptyBytes == 0 {
		if g.EmptyBytes, err = diskBytes(s.fleet.dir); err != nil {
			return nil, err
		}
	}
	s.print.count = g.Pending
	s.queuePrefix = newQueuePrefix() // an interrupted run may have left due jobs
	steps := [scaleSteps]func(context.Context, *Result) error{g.grow, g.footprint, g.lateness, g.crash, s.verify, g.backUp}
	for g.Steps < len(g.Results)*len(steps) {
		r := &g.Results[g.Steps/len(steps)]
		if err := steps[g.Steps%len(steps)](ctx, r); err != nil {
			return nil, fmt.Errorf("at %d jobs: %w", r.N, err)
		}
		g.Steps++
		if err := g.save(s.fleet.dir); err != nil {
			return nil, err
		}
		if g.Steps%len(steps) == 0 { // the largest size takes long, so the smaller ones are logged as soon as they are known
			line, err := r.line()
			if err != nil {
				return nil, err
			}
			s.log.Info("measured a size", "result", string(line[:len(line)-1]))
		}
	}
	return g.Results, nil
}

// growingStore has the steps of a scale run. Each can be repeated after an interruption.
type growingStore struct {
	session *session
	*scaleProgress
	// earlierProbes bounds the probe jobs from before the run was resumed. Their number is unknown, because their creation may have
	// been interrupted and their history may have expired.
	earlierProbes int
}

// grow adds jobs until r.N are pending, and records the rate and cost of the last chunk. An interrupted chunk consists partly of
// retries, so another always follows it.
func (g *growingStore) grow(ctx context.Context, r *Result) error {
	s := g.session
	for measured := false; !measured || g.Pending < r.N; {
		if measured = g.Chunk == nil; measured {
			g.Chunk = &chunk{N: min(r.N, scaleChunk), Seed: s.seed(), Began: time.Now()}
			if g.Pending < r.N {
				g.Chunk.N = (r.N-g.Pending-1)%scaleChunk + 1 // a partial chunk comes first, so that the last one is whole
			}
		}
		if err := g.save(s.fleet.dir); err != nil {
			return err
		}
		s.log.Info("creating jobs", "stored", g.Pending, "of", r.N)
		if err := g.createChunk(ctx, r); err != nil {
			return err
		}
		s.log.Info("created jobs", "jobs_per_s", value(r.JobsPerSecond), "server_cpu_us_per_job", value(r.ServerCPUMicrosPerJob))
	}
	peak, err := peakMemory(s.fleet.pids())
	r.ServerPeakRSSMB = megabytes(peak)
	return err
}

// createChunk creates g.Chunk, and records its rate and cost.
func (g *growingStore) createChunk(ctx context.Context, r *Result) error {
	s, n := g.session, g.Chunk.N
	jobs := newPlan(g.Chunk.Seed, n, "", uniform(g.NextDue, scaleChunkSpan, n))
	jobs.fairnessKeys = s.keys
	if !s.hashedIDs {
		jobs.firstIDMicros = g.Chunk.Began.UnixMicro()
	}
	p, err := s.measure(ctx, func() error { return createBatches(ctx, s.producers, &creates{plan: jobs, print: &s.print}) })
	if err != nil {
		return err
	}
	r.cost(p, n)
	r.JobsPerSecond = perSecond(n, p.elapsed())
	g.Pending, g.NextDue, g.Chunk = g.Pending+n, g.NextDue.Add(scaleChunkSpan), nil
	return nil
}

// addProbes records that n jobs are about to be created beside the pending ones.
func (g *growingStore) addProbes(n int) error {
	g.Probes += n
	return g.save(g.session.fleet.dir)
}

func (g *growingStore) crash(ctx context.Context, r *Result) error {
	if err := g.addProbes(firingJobs); err != nil {
		return err
	}
	return g.session.crash(ctx, r)
}

func (g *growingStore) backUp(ctx context.Context, r *Result) error {
	return g.session.backUp(ctx, r, g.earlierProbes)
}

// footprint records the server's memory and disk use at rest.
func (g *growingStore) footprint(ctx context.Context, r *Result) error {
	s := g.session
	s.log.Info("waiting for compactions to settle")
	disk, memory, err := s.settled(ctx)
	if err != nil {
		return err
	}
	r.DiskBytesPerJob = ratio(float64(disk-g.EmptyBytes), float64(g.Pending))
	r.ServerRSSMB = megabytes(memory)
	return nil
}

// lateness runs further jobs at the session's rate, and records their lateness and the checks of their delivery.
func (g *growingStore) lateness(ctx context.Context, r *Result) error {
	s := g.session
	n := max(1, int(float64(s.rate)*s.span.Seconds()))
	if err := g.addProbes(n); err != nil {
		return err
	}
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
