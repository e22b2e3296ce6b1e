package archiver

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/backup/export"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// controlTimeout limits how long the control plane can delay the controller's segment.
const controlTimeout = 2 * time.Second

var errClock = errors.New("its clock is not trusted")

// logWriter runs the rounds. Each uploads one segment, or several if it is behind.
type logWriter struct {
	*shared
	attacher attacher
	barriers barriers
	// flushes carries requests for a round. Each receives whether that succeeded.
	flushes chan chan bool

	resumer resumer
	// writer belongs to writing.
	writer  *archive.SegmentWriter
	writing *archive.History
	control *control.Snapshot
}

func newLogWriter(s *shared) *logWriter {
	return &logWriter{
		shared: s, attacher: attacher{shared: s, started: time.Now()}, flushes: make(chan chan bool), resumer: newResumer(s),
		barriers: barriers{host: s.Local.Host, ledger: &s.ledger, running: map[uint32]bool{}, last: map[uint32]barrier{}},
	}
}

// run starts rounds at multiples of the interval. All nodes then cover nearly the same time, and the recovery point is their minimum.
func (w *logWriter) run(ctx context.Context) {
	defer w.barriers.reads.Wait()
	w.wakeLog.Notify()
	for next := clock.Next(w.Every); ; {
		select {
		case <-ctx.Done():
			return
		case done := <-w.flushes:
			done <- w.round(ctx)
			continue
		case <-next:
			next = clock.Next(w.Every)
		case <-w.wakeLog:
		}
		w.round(ctx)
	}
}

// flush runs a new round, and reports whether it succeeded before ctx ended.
func (w *logWriter) flush(ctx context.Context) bool {
	done := make(chan bool, 1)
	select {
	case w.flushes <- done:
	case <-ctx.Done():
	}
	select {
	case ok := <-done:
		return ok
	case <-ctx.Done():
		return false
	}
}

func (w *logWriter) round(ctx context.Context) (ok bool) {
	for more := true; more; {
		timeMS := w.Local.Clock.Now()
		var err error
		more, err = w.writeSegment(ctx, timeMS)
		if !errors.Is(err, errWaiting) {
			w.failures.note(ctx, writingLog, err)
		}
		w.announce()
		if err != nil {
			w.roundMS.Store(0)
			return false
		}
		w.roundMS.Store(timeMS)
		w.wakeBases.Notify()
		w.wakePruner.Notify()
	}
	return true
}

// writeSegment uploads a segment, and reports whether entries were left over.
func (w *logWriter) writeSegment(ctx context.Context, timeMS int64) (more bool, err error) {
	if !w.Local.Clock.MayFire() { // a segment would vouch for a time that may not have come
		if loop.Sleep(ctx, barrierWait) == nil && !w.Local.Clock.MayFire() {
			return false, errClock
		}
		return true, ctx.Err()
	}
	h, err := w.attacher.attach(ctx)
	if err != nil {
		return false, err
	}
	led, sealed := w.led(), w.sealed()
	if err := w.resumer.learnPositions(ctx, h, slices.Concat(led, sealed)); err != nil {
		return false, err
	}
	if w.writing != h {
		w.writer, w.writing = h.NewSegmentWriter(), h
	}
	w.writer.Begin(timeMS)
	added := knowledge{history: h.ID}
	var reading sync.WaitGroup
	reading.Go(func() { added.control = w.addControl(ctx, timeMS) })
	w.barriers.pass(ctx, h.ID, led, timeMS)
	reading.Wait()
	for _, id := range led {
		if b := w.barriers.of(id); b.history == h.ID && b.index < b.expected {
			return false, w.resumer.endDiverged(ctx, h, id)
		}
	}
	sections := &sectionReader{shared: w.shared, barriers: &w.barriers, writer: w.writer, budget: segmentBytes}
	added.shards, err = sections.addAll(slices.Concat(led, sealed))
	w.failures.note(ctx, readingShards, err)
	size, err := w.writer.Commit(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		w.history.Store(nil) // the next round finds out why
	}
	if err != nil {
		return false, err
	}
	w.uploadedBytes.Add(uint64(size))
	w.ledger.learn(added)
	return sections.hasMore, nil
}

// sealed returns the local replicas whose seals are to be archived. A sealed shard has no established leader, so all of them try.
func (w *logWriter) sealed() (shards []uint32) {
	for _, status := range w.Local.Host.Status() {
		if w.owesSeal(status) {
			shards = append(shards, status.Shard)
		}
	}
	return shards
}

// addControl adds the control records if this node is the controller, and returns the time that they cover.
func (w *logWriter) addControl(ctx context.Context, timeMS int64) (covered run) {
	var err error
	if !w.IsController() {
		w.control = nil
	} else if err = w.addSnapshot(ctx); err == nil {
		covered = run{fromMS: timeMS, coveredMS: timeMS}
	}
	w.failures.note(ctx, readingControl, err)
	return covered
}

func (w *logWriter) addSnapshot(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	if w.control, err = w.Plane.ReadSnapshot(ctx, w.control); err != nil {
		return err
	}
	m, err := w.control.Map.ShardMap()
	if err != nil {
		return err
	}
	records, err := (&export.Control{Plane: w.control}).Records(ctx)
	if err != nil {
		return err
	}
	return w.writer.AddControl(m, records)
}
