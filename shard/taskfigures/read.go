package taskfigures

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// The shards share these limits on what one call reads: the stored rows, and the events that their leaders have not counted yet.
	maxReadRows  = 2_000_000
	maxTailBytes = 8 << 20
	// usualDelayMS is how far behind a busy shard's figures may be before that is reported.
	usualDelayMS = 30_000
	// shardTimeout is how long a read waits for the shards, so that one without a leader does not hide the figures of the others.
	shardTimeout = 5 * time.Second
)

// Query selects figures.
type Query struct {
	// Tenant and Queue are empty to select all.
	Tenant, Queue string
	// Window is from MinWindow to MaxWindow, and ends at NowMS.
	Window time.Duration
	NowMS  int64
	// MayRead reports whether the caller may see the runs of a tenant and queue, and MayReadNames whether it may see their handlers and
	// commands. An empty queue stands for all. Only one goroutine calls them at a time.
	MayRead, MayReadNames func(tenant, queue string) bool
}

// period is a query's window in whole steps, and the period before it.
type period struct {
	resolution
	previousMS, startMS, nowMS int64
}

func periodOf(q *Query) period {
	windowMS := q.Window.Milliseconds()
	res := resolutions[slices.IndexFunc(resolutions[:], func(r resolution) bool { return windowMS <= r.spanMS })]
	startMS := roundDown(q.NowMS-windowMS, res.stepMS)
	return period{res, startMS - roundDown(windowMS+res.stepMS-1, res.stepMS), startMS, q.NowMS}
}

// age returns how many steps ago the interval that includes atMS began. A leader's clock can be ahead of this node's.
func (p period) age(atMS int64) int { return int(max(p.nowMS/p.stepMS-atMS/p.stepMS, 0)) }

func (p period) steps() int { return p.age(p.startMS) + 1 }

// read adds the figures of every shard to a new collector. It fails only if no shard can be read, or a row is corrupt.
func read(ctx context.Context, source shard.Source, q *Query, task string) (*collector, error) {
	return shard.WithMap(source, func(m *shard.Map) (*collector, error) {
		c, shards := newCollector(q, task), m.Shards()
		limited, cancel := context.WithTimeout(ctx, shardTimeout)
		defer cancel()
		_, errs := shard.GatherPartial(limited, shards, shard.Concurrency, shard.Reading(source, false,
			func(_ uint32, r rows.Reader) (struct{}, error) {
				c.readShard(r, len(shards))
				return struct{}{}, nil
			}))
		for _, err := range errs {
			if shard.IsRetired(err) || shard.IsCorrupt(err) {
				return nil, err
			}
			if err != nil {
				c.noteGap(carillonv1.TaskGapReason_TASK_GAP_REASON_UNAVAILABLE, 0, q.NowMS)
			}
		}
		if !slices.Contains(errs, nil) {
			return nil, errs[0]
		}
		return c, ctx.Err()
	})
}

func (c *collector) readShard(r rows.Reader, shards int) {
	meta := rows.ReadMeta(r)
	if !rows.RecordsFigures(meta) {
		c.noteGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED, 0, c.nowMS)
		return
	}
	if meta.FiguresMissingToMs != 0 {
		c.noteGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED, meta.FiguresMissingFromMs, meta.FiguresMissingToMs)
	}
	rowsLeft := maxReadRows / shards
	// The newest span comes first, because it matters most if the limit is reached.
	for spanMS := roundDown(c.nowMS+minuteMS, c.spanMS); spanMS+c.spanMS > c.previousMS; spanMS -= c.spanMS {
		if !c.readSpan(r, spanMS, &rowsLeft) {
			c.noteGap(carillonv1.TaskGapReason_TASK_GAP_REASON_TOO_MANY, 0, spanMS+c.spanMS)
			break
		}
	}
	c.readTail(r, meta, maxTailBytes/shards)
}

// readSpan adds the selected rows of one span, and reports whether rowsLeft was enough.
func (c *collector) readSpan(r rows.Reader, spanMS int64, rowsLeft *int) bool {
	prefix := c.prefix(spanMS)
	start := bytes.Clone(prefix)
	if c.query.Tenant != "" {
		start = appendTerminated(start, c.query.Tenant)
		if c.task != "" && c.task != taskname.Hidden {
			start = appendTask(start, c.task)
		}
	}
	var row storagev1.Figures
	var current []byte
	var into *history
	// No tenant, length of a name or kind begins with 0xff.
	r.Scan(start, append(bytes.Clone(start), 0xff), func(key, value []byte) bool {
		*rowsLeft--
		encoded, startMS, ok := cutInterval(key[len(prefix):])
		if !ok {
			panic(corrupt(key))
		}
		if startMS < c.previousMS {
			return *rowsLeft >= 0
		}
		if !bytes.Equal(encoded, current) {
			series, ok := parseSeries(encoded)
			if !ok {
				panic(corrupt(key))
			}
			current, into = append(current[:0], encoded...), c.historyOf(series)
		}
		if into != nil {
			row.Reset()
			if row.UnmarshalVTUnsafe(value) != nil || c.add(into, startMS, &row) != nil {
				panic(corrupt(key))
			}
		}
		return *rowsLeft >= 0
	})
	return *rowsLeft >= 0
}

// readTail adds the runs that the shard's leader has not stored yet.
func (c *collector) readTail(r rows.Reader, meta *storagev1.Meta, maxBytes int) {
	tail := newCounter(r, meta, c.query.Tenant)
	mayContinue := func() bool { return tail.bytes < maxBytes && len(tail.cells) < maxBatchCells }
	var cells []*Cell
	if meta.FiguresBatchEnd != 0 {
		tail.read(meta.FiguresBatchEnd, mayContinue)
		cells = tail.takeCells(meta.FiguresCursor)
	}
	if tail.next >= meta.FiguresBatchEnd {
		tail.read(meta.EventOffset, mayContinue)
	}
	for _, cell := range append(cells, tail.takeCells(nil)...) {
		if cell.minuteMS < c.previousMS {
			continue
		}
		if into := c.historyOf(cell.Series); into != nil {
			_ = c.add(into, cell.minuteMS, cell.row(cell.slowest)) // it has just been encoded
		}
	}
	if tail.next < meta.EventOffset && tail.atMS < c.nowMS-usualDelayMS {
		c.noteGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_COUNTED_YET, tail.atMS, c.nowMS)
	}
}
