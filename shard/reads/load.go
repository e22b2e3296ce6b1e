package reads

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// loadLifetime is how long a count is kept after it last made progress, and maxLoadAge how long after it began.
	loadLifetime = time.Minute
	maxLoadAge   = 15 * time.Minute
	// maxLoadCounts is the number of counts that a node keeps.
	maxLoadCounts = 16
)

// LoadBudget bounds the work of one call. Work is measured in rows, as in query.LoadScan.
type LoadBudget struct {
	// Probe is divided among the shards on the first call, but each gets at least MinProbe.
	Probe, MinProbe int
	// After the probe a call takes steps of Step rows, until it has spent Rows or has run for Duration.
	Step, Rows int
	Duration   time.Duration
}

// DefaultLoadBudget is the budget of a server.
var DefaultLoadBudget = LoadBudget{Probe: 64_000, MinProbe: 500, Step: 40_000, Rows: 600_000, Duration: 300 * time.Millisecond}

// LoadCounter counts the runs that are due in each minute of the near future. It is not safe for concurrent use.
//
// A call does bounded work. If that does not finish the count, the node keeps the count and the next call with the same request
// continues it, so nothing runs while nobody asks. The first call probes every shard, which finishes those where the tenant has
// few jobs. The remaining, large shards are then counted one after another, and the finished ones are the sample for the rest.
// Keeping the two groups apart stops a shard that holds all the jobs of one {tag} from distorting the estimate.
type LoadCounter struct {
	shards   shard.Source
	calendar *schedule.Calendar
	budget   LoadBudget
	counts   map[LoadQuery]*loadCount
}

// NewLoadCounter returns a counter that spends up to budget on each call.
func NewLoadCounter(shards shard.Source, calendar *schedule.Calendar, budget LoadBudget) *LoadCounter {
	return &LoadCounter{shards: shards, calendar: calendar, budget: budget, counts: map[LoadQuery]*loadCount{}}
}

// LoadQuery identifies a count. An empty Queue means all. WidthMS, the width of a bucket, is a whole number of minutes.
type LoadQuery struct {
	Tenant, Queue      string
	HorizonMS, WidthMS int64
}

// loadCount is the state of one count.
type loadCount struct {
	query  LoadQuery
	window loadWindow
	// shards are those that the count began with. It is discarded if they change.
	shards []uint32
	// small is the sum of the shards that the probe finished. sample is the sum of the sampled large shards, and pending lists the
	// other large shards.
	small, sample loadMinutes
	sampled       int
	pending       []uint32
	// scan and current are the progress in pending[0].
	scan    *query.LoadScan
	current loadMinutes
	// A count expires by the real clock (progressed) and by the node's (window.fromMS), because a virtual clock may stand still or jump.
	progressed time.Time
}

// Count returns the load as far as it is known after one call's work.
func (s *LoadCounter) Count(ctx context.Context, query LoadQuery, nowMS int64) (*carillonv1.GetUpcomingLoadResponse, error) {
	count, err := shard.WithMap(s.shards, func(m *shard.Map) (*loadCount, error) { return s.advance(ctx, m.Shards(), query, nowMS) })
	if err != nil {
		return nil, err
	}
	minutes, accuracy := count.estimate()
	return &carillonv1.GetUpcomingLoadResponse{
		Buckets: loadBuckets(count.window.startMS, query.WidthMS, minutes), Accuracy: accuracy,
		BucketWidth: durationpb.New(time.Duration(query.WidthMS) * time.Millisecond), CountTime: timeOf(count.window.fromMS),
		CountedShards: uint32(len(count.shards) - len(count.pending)), TotalShards: uint32(len(count.shards)),
	}, nil
}

// advance starts or continues the count for a query. A count that one call finishes is not kept, so a small tenant always gets
// current numbers.
func (s *LoadCounter) advance(ctx context.Context, ids []uint32, query LoadQuery, nowMS int64) (*loadCount, error) {
	began := time.Now()
	maps.DeleteFunc(s.counts, func(_ LoadQuery, c *loadCount) bool {
		return began.Sub(c.progressed) >= loadLifetime || nowMS-c.window.fromMS >= maxLoadAge.Milliseconds() || !slices.Equal(c.shards, ids)
	})
	count, isResumed := s.counts[query]
	if !isResumed {
		count = &loadCount{query: query, shards: ids, window: loadWindowOf(query, nowMS)}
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
	for spent := 0; len(count.pending) > 0 && spent < s.budget.Rows && (spent == 0 || time.Since(began) < s.budget.Duration); {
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
func (s *LoadCounter) keep(count *loadCount) {
	if len(s.counts) >= maxLoadCounts {
		idlest := slices.MinFunc(slices.Collect(maps.Values(s.counts)), func(a, b *loadCount) int { return a.progressed.Compare(b.progressed) })
		delete(s.counts, idlest.query)
	}
	count.progressed, s.counts[count.query] = time.Now(), count
}

// probe counts the small shards and lists the large ones.
func (s *LoadCounter) probe(ctx context.Context, c *loadCount, crons *cronTimesCache) error {
	c.small, c.sample, c.current, c.scan = c.window.newMinutes(), c.window.newMinutes(), c.window.newMinutes(), c.newScan()
	type probed struct {
		shard uint32
		tally *loadTally
		done  bool
	}
	read := shard.Reading(s.shards, false, func(id uint32, r rows.Reader) (probed, error) {
		tally := newLoadTally(c.window, crons, maxProbedOccurrences)
		_, done := c.newScan().Step(r, tally, max(s.budget.Probe/len(c.shards), s.budget.MinProbe))
		return probed{id, tally, done && !tally.gaveUp}, nil
	})
	err := shard.Fold(ctx, c.shards, shard.Concurrency, read, func(p probed) {
		if p.done {
			p.tally.addTo(c.small)
		} else {
			c.pending = append(c.pending, p.shard)
		}
	})
	slices.Sort(c.pending)
	return err
}

// step continues the count of the first pending shard.
func (s *LoadCounter) step(ctx context.Context, c *loadCount, crons *cronTimesCache) (spent int, err error) {
	tally := newLoadTally(c.window, crons, maxCronOccurrences)
	done, err := shard.Read(ctx, s.shards, c.pending[0], false, func(r rows.Reader) (done bool, _ error) {
		spent, done = c.scan.Step(r, tally, s.budget.Step)
		return done, nil
	})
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

func (c *loadCount) newScan() *query.LoadScan {
	return &query.LoadScan{Tenant: c.query.Tenant, Queue: c.query.Queue, FromMS: c.window.fromMS, ToMS: c.window.endMS}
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

// loadBuckets groups consecutive minutes, of which the first begins at startMS, into buckets.
func loadBuckets(startMS, widthMS int64, minutes loadMinutes) []*carillonv1.LoadBucket {
	var buckets []*carillonv1.LoadBucket
	for i, minute := range minutes {
		atMS := startMS + int64(i)*minuteMS
		if atMS%widthMS == 0 {
			buckets = append(buckets, &carillonv1.LoadBucket{StartTime: timeOf(atMS)})
		}
		b := buckets[len(buckets)-1]
		b.OneShot += minute.oneShot
		b.Recurring += minute.recurring
		if runs := minute.oneShot + minute.recurring; runs > b.PeakMinuteRuns {
			b.PeakMinute, b.PeakMinuteRuns = timeOf(atMS), runs
		}
	}
	return buckets
}
