package taskfigures

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

func newShardOnDisk(b *testing.B) *testShard {
	engine, err := store.OpenPebble(b.TempDir(), store.Options{})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = engine.Close() })
	return newShardOn(b, engine, bound.BaseLevel)
}

// BenchmarkCounting measures what a leader spends on each run: reading its three events, and preparing the rows.
func BenchmarkCounting(b *testing.B) {
	const runs = 20_000
	s := newShardOnDisk(b)
	for i := range runs / 100 {
		s.run(time.Duration(i)*time.Millisecond, succeeded, s.repeat(100, fmt.Sprint("app.tasks.handler", i%20))...)
	}
	b.ReportAllocs()
	for b.Loop() {
		updatedRows(s.rows(), ReadBatch(s.rows()).cells)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*runs), "ns/run")
}

// BenchmarkReading reads a task that has had ten million runs in the last two hours, among 50 tasks.
func BenchmarkReading(b *testing.B) {
	const minutes = 120
	s, rng := newShardOnDisk(b), rand.New(rand.NewPCG(1, 2))
	var minute Cell
	for range 10_000_000 / minutes {
		ev := &storagev1.Event{Ended: succeeded, RunMs: int64(500 * math.Exp(rng.NormFloat64())), WaitMs: rng.Int64N(5000)}
		minute.add(ev, s.nowMS)
		minute.slowest.add(ev, s.nowMS)
	}
	for range minutes {
		s.run(time.Minute, succeeded, s.job("h0"))
		batch := ReadBatch(s.rows())
		for i := range 50 {
			cell := minute
			cell.Series = Series{"t", "q", taskname.Task{Name: fmt.Sprint("h", i), Kind: taskname.KindHandler}}
			cell.minuteMS = roundDown(s.nowMS, minuteMS)
			batch.cells = slices.Insert(batch.cells, 0, &cell)
		}
		s.storeNext(batch)
	}
	b.Run("get", func(b *testing.B) {
		for b.Loop() {
			s.get(s.query(time.Hour), "h0")
		}
	})
	b.Run("list", func(b *testing.B) {
		for b.Loop() {
			s.list(s.query(time.Hour))
		}
	})
}
