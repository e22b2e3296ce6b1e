package taskfigures

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// A batch ends after the record that reaches either limit.
	maxBatchBytes = 64 << 20
	maxBatchCells = 10_000
	// cellsPerCommand keeps a command at about 400 rows, so that it does not delay due jobs.
	cellsPerCommand = 100
)

// Cell has the runs of one series that ended in one minute, as far as a batch has them.
type Cell struct {
	Series
	Sum
	// JobID is the job of the first run.
	JobID string

	minuteMS int64
	slowest  slowest
	// position orders the cells of a batch, and is the cursor of the command that ends with this one.
	position []byte
	listedIn *nameSet
}

type cellKey struct {
	Series
	minuteMS int64
}

// Batch has the runs in a range of a shard's event log that the stored figures do not include.
type Batch struct {
	from, to uint64
	cursor   []byte
	cells    []*Cell
	isDone   bool
}

// ReadBatch returns the next batch of a shard, or nil if all its events have been counted. If a batch has been stored in part, for example
// by the previous leader, it returns the rest of that one.
func ReadBatch(r rows.Reader) *Batch {
	meta := rows.ReadMeta(r)
	if meta.FiguresOffset >= meta.EventOffset {
		return nil
	}
	c := newCounter(r, meta, "")
	if meta.FiguresBatchEnd != 0 {
		c.read(meta.FiguresBatchEnd, func() bool { return true })
	} else {
		c.read(meta.EventOffset, func() bool { return c.bytes < maxBatchBytes && len(c.cells) < maxBatchCells })
	}
	return &Batch{from: meta.FiguresOffset, to: c.next, cursor: bytes.Clone(meta.FiguresCursor), cells: c.takeCells(meta.FiguresCursor)}
}

// End returns the offset that follows the batch's records.
func (b *Batch) End() uint64 { return b.to }

// IsDone reports whether Next has returned the last part.
func (b *Batch) IsDone() bool { return b.isDone }

// Next returns the command that stores the next part of the batch, and that part's cells. It returns nil after the last part, or if r is
// not at the position where the previous part ended. If a command is not accepted, the batch must be discarded.
func (b *Batch) Next(r rows.Reader) (*storagev1.PutFigures, []*Cell) {
	if meta := rows.ReadMeta(r); b.isDone || meta.FiguresOffset != b.from || !bytes.Equal(meta.FiguresCursor, b.cursor) {
		return nil, nil
	}
	n := min(len(b.cells), cellsPerCommand)
	part := b.cells[:n]
	put := &storagev1.PutFigures{FromOffset: b.from, ToOffset: b.to, PreviousCursor: b.cursor, Rows: updatedRows(r, part)}
	b.cells, b.isDone = b.cells[n:], n == len(b.cells)
	if !b.isDone {
		b.cursor = part[n-1].position
		put.Cursor = b.cursor
	}
	return put, part
}

// storedRow is a row that cells are being added to.
type storedRow struct {
	Sum
	slowest slowest
}

// updatedRows adds cells to the stored rows of every resolution, and returns the rows that change.
func updatedRows(r rows.Reader, cells []*Cell) (changed []*storagev1.FiguresRow) {
	rows := map[string]*storedRow{}
	for _, cell := range cells {
		changed = cell.listedIn.appendChanged(changed)
		for _, res := range resolutions {
			key := res.key(cell.Series, cell.minuteMS)
			row := rows[string(key)]
			if row == nil {
				row = loadRow(r, key)
				rows[string(key)] = row
			}
			row.merge(&cell.Sum)
			for _, run := range cell.slowest {
				row.slowest.insert(run, maxStoredSlowest)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		changed = append(changed, &storagev1.FiguresRow{Key: []byte(key), Value: encode(rows[key].row(rows[key].slowest))})
	}
	return changed
}

func loadRow(r rows.Reader, key []byte) *storedRow {
	row, stored := &storedRow{}, &storagev1.Figures{}
	value, _ := r.Get(key)
	if stored.UnmarshalVTUnsafe(value) != nil || errors.Join(row.mergeRow(stored), row.slowest.mergeRow(stored, maxStoredSlowest)) != nil {
		panic(corrupt(key))
	}
	return row
}

// counter adds the events of a snapshot to cells.
type counter struct {
	r rows.Reader
	// tenant, unless it is empty, is the only one that is counted.
	tenant string
	names  names
	cells  map[cellKey]*Cell
	// next is the offset of the first record that has not been read, and bytes is the size of those that have.
	next  uint64
	bytes int
	// atMS is the time of the record that is being read, or at which reading has stopped.
	atMS int64
}

func newCounter(r rows.Reader, meta *storagev1.Meta, tenant string) *counter {
	return &counter{r: r, tenant: tenant, names: names{}, cells: map[cellKey]*Cell{}, next: meta.FiguresOffset}
}

// read counts the records up to an offset, as long as mayContinue returns true.
func (c *counter) read(to uint64, mayContinue func() bool) {
	mayRead := func(atMS int64, size int) bool {
		c.atMS = atMS
		if !mayContinue() {
			return false
		}
		c.bytes += size
		return true
	}
	c.next = query.ScanEndedAttempts(c.r, c.next, to, mayRead, c.count)
}

func (c *counter) count(ev *storagev1.Event) {
	key := cellKey{seriesOf(ev), roundDown(c.atMS, minuteMS)}
	if c.tenant != "" && ev.Tenant != c.tenant {
		if hasSharedLimit(key.Kind) { // the run can take a name that the counted tenant then does not get
			c.names.resolve(c.r, key.Series, key.minuteMS)
		}
		return
	}
	cell := c.cells[key]
	if cell == nil {
		cell = c.resolve(key, ev.JobId)
	}
	cell.add(ev, c.atMS)
	cell.slowest.add(ev, c.atMS)
}

// resolve returns the cell for a series that has none of its own so far.
func (c *counter) resolve(key cellKey, jobID string) *Cell {
	series, set := c.names.resolve(c.r, key.Series, key.minuteMS)
	cell := c.cells[cellKey{series, key.minuteMS}]
	if cell == nil {
		cell = &Cell{Series: series.clone(), JobID: strings.Clone(jobID), minuteMS: key.minuteMS, listedIn: set}
		cell.position = appendInterval(nil, cell.Series, cell.minuteMS)
		c.cells[cellKey{cell.Series, key.minuteMS}] = cell
	}
	return cell
}

// takeCells removes all cells, and returns those after a cursor in order.
func (c *counter) takeCells(cursor []byte) []*Cell {
	cells := slices.Collect(maps.Values(c.cells))
	cells = slices.DeleteFunc(cells, func(cell *Cell) bool { return bytes.Compare(cell.position, cursor) <= 0 })
	slices.SortFunc(cells, func(a, b *Cell) int { return bytes.Compare(a.position, b.position) })
	clear(c.cells)
	return cells
}

// seriesOf returns the series of an event, with which it shares memory.
func seriesOf(ev *storagev1.Event) Series {
	task := taskname.Task{Name: cmp.Or(ev.Task, taskname.Unnamed), Kind: taskname.Kind(ev.TaskKind)}
	if task.Kind == taskname.KindJob {
		task.Name = taskname.Clean(ev.JobId)
	}
	return Series{ev.Tenant, ev.Queue, task}
}
