package rpc

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	// loadLifetime is how long a count is kept after it last made progress, and maxLoadAge how long after it began.
	loadLifetime = time.Minute
	maxLoadAge   = 15 * time.Minute
	// maxLoadCounts is the number of counts that a node keeps.
	maxLoadCounts = 16
)

// loadBudget bounds the work of one call. Work is measured in rows, as in fsm.LoadScan.
type loadBudget struct {
	// probe is divided among the shards on the first call, but each gets at least minProbe.
	probe, minProbe int
	// After the probe a call takes steps of step rows, until it has spent rows or has run for duration.
	step, rows int
	duration   time.Duration
}

var defaultLoadBudget = loadBudget{probe: 64_000, minProbe: 500, step: 40_000, rows: 600_000, duration: 300 * time.Millisecond}

// loadService implements GetUpcomingLoad.
//
// A call does bounded work. If that does not finish the count, the node keeps the count and the next call with the same request
// continues it, so nothing runs while nobody asks. The first call probes every shard, which finishes those where the tenant has
// few jobs. The remaining, large shards are then counted one after another, and the finished ones are the sample for the rest.
// Keeping the two groups apart stops a shard that holds all the jobs of one {tag} from distorting the estimate.
type loadService struct {
	shards   shardReader
	clock    timeSource
	calendar *schedule.Calendar
	budget   loadBudget

	// busy is a semaphore that lets one call count at a time, which leaves the other CPUs to scheduling. It guards counts.
	busy   chan struct{}
	counts map[loadQuery]*loadCount
}

func newLoadService(shards shardReader, clock timeSource, calendar *schedule.Calendar) *loadService {
	return &loadService{
		shards: shards, clock: clock, calendar: calendar, budget: defaultLoadBudget,
		busy: make(chan struct{}, 1), counts: map[loadQuery]*loadCount{},
	}
}

// loadCount is the state of one count.
type loadCount struct {
	query       loadQuery
	window      loadWindow
	totalShards int
	// small is the sum of the shards that the probe finished. sample is the sum of the sampled large shards, and pending lists the
	// other large shards.
	small, sample loadMinutes
	sampled       int
	pending       []uint32
	// scan and current are the progress in pending[0].
	scan    *fsm.LoadScan
	current loadMinutes
	// A count expires by the real clock (progressed) and by the node's (window.fromMS), because a virtual clock may stand still or jump.
	progressed time.Time
}

func (s *loadService) acquire(ctx context.Context) (release func(), err error) {
	return acquireScan(ctx, s.busy, "too many calls are counting upcoming load at once")
}

// advance starts or continues the count for a query. A count that one call finishes is not kept, so a small tenant always gets
// current numbers.
func (s *loadService) advance(ctx context.Context, query loadQuery) (*loadCount, error) {
	began, nowMS := time.Now(), s.clock.NowMS()
	maps.DeleteFunc(s.counts, func(_ loadQuery, c *loadCount) bool {
		return began.Sub(c.progressed) >= loadLifetime || nowMS-c.window.fromMS >= maxLoadAge.Milliseconds()
	})
	count, isResumed := s.counts[query]
	if !isResumed {
		count = &loadCount{query: query, window: loadWindowOf(query, nowMS)}
	} else if len(count.pending) == 0 {
		return count, nil
	}
	delete(s.counts, query) // a failed read leaves the count unusable
	crons := newCronTimesCache(s.calendar, count.window)
	if !isResumed {
		if err := s.probe(ctx, count, crons); err != nil {
			return nil, err
		}
	}
	for spent := 0; len(count.pending) > 0 && spent < s.budget.rows && (spent == 0 || time.Since(began) < s.budget.duration); {
		rows, err := s.step(ctx, count, crons)
		if err != nil {
			return nil, err
		}
		spent += max(rows, 1)
	}
	if isResumed || len(count.pending) > 0 {
		s.keep(count)
	}
	return count, nil
}

// keep stores a count, in place of the one that has been idle longest if there are too many.
func (s *loadService) keep(count *loadCount) {
	if len(s.counts) >= maxLoadCounts {
		idlest := slices.MinFunc(slices.Collect(maps.Values(s.counts)), func(a, b *loadCount) int { return a.progressed.Compare(b.progressed) })
		delete(s.counts, idlest.query)
	}
	count.progressed, s.counts[count.query] = time.Now(), count
}

// probe counts the small shards and lists the large ones.
func (s *loadService) probe(ctx context.Context, c *loadCount, crons *cronTimesCache) error {
	shards := s.shards.Shards()
	budget := max(s.budget.probe/len(shards), s.budget.minProbe)
	c.totalShards, c.small, c.sample, c.current = len(shards), c.window.newMinutes(), c.window.newMinutes(), c.window.newMinutes()
	c.scan = c.newScan()
	var mu sync.Mutex
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	for _, shard := range shards {
		group.Go(func() error {
			tally := newLoadTally(c.window, crons, maxProbedOccurrences)
			_, done, err := s.scanShard(groupCtx, shard, c.newScan(), tally, budget)
			mu.Lock()
			defer mu.Unlock()
			if done && !tally.gaveUp {
				tally.addTo(c.small)
			} else {
				c.pending = append(c.pending, shard)
			}
			return err
		})
	}
	err := group.Wait()
	slices.Sort(c.pending)
	return err
}

// step continues the count of the first pending shard.
func (s *loadService) step(ctx context.Context, c *loadCount, crons *cronTimesCache) (spent int, err error) {
	tally := newLoadTally(c.window, crons, maxCronOccurrences)
	spent, done, err := s.scanShard(ctx, c.pending[0], c.scan, tally, s.budget.step)
	if err != nil {
		return 0, err
	}
	tally.addTo(c.current)
	if done {
		c.sample.addScaled(c.current, 1, 1)
		clear(c.current)
		c.sampled, c.pending, c.scan = c.sampled+1, c.pending[1:], c.newScan()
	}
	return spent, nil
}

func (s *loadService) scanShard(
	ctx context.Context, shard uint32, scan *fsm.LoadScan, tally *loadTally, budget int,
) (spent int, done bool, err error) {
	err = s.shards.View(ctx, shard, false, func(r fsm.Reader) error {
		spent, done = scan.Step(r, tally, budget)
		return nil
	})
	return spent, done, err
}

func (c *loadCount) newScan() *fsm.LoadScan {
	return &fsm.LoadScan{Tenant: c.query.tenant, Queue: c.query.queue, FromMS: c.window.fromMS, ToMS: c.window.endMS}
}

// estimate returns the load of all shards, as far as it is known.
func (c *loadCount) estimate() (loadMinutes, carillonv1.LoadAccuracy) {
	minutes, large := slices.Clone(c.small), c.sampled+len(c.pending)
	if c.sampled > 0 {
		minutes.addScaled(c.sample, large, c.sampled)
	} else {
		minutes.addScaled(c.current, large, 1)
	}
	switch {
	case len(c.pending) == 0:
		return minutes, carillonv1.LoadAccuracy_LOAD_ACCURACY_EXACT
	case c.sampled > 0:
		return minutes, carillonv1.LoadAccuracy_LOAD_ACCURACY_ESTIMATED
	}
	return minutes, carillonv1.LoadAccuracy_LOAD_ACCURACY_PARTIAL
}
