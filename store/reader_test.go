package store_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/store"
	"pgregory.net/rapid"
)

// Whatever the order of keys and bounds, and whichever level has the rows or their tombstones.
func TestReadsTogetherFindWhatSingleOnesDo(t *testing.T) {
	testtier.Slow(t)
	forEachEngine(t, func(t *testing.T, open func(rapid.TB) store.Engine) {
		testtier.Check(t, func(t *rapid.T) {
			engine := open(t)
			defer mustClose(t, engine) // reports iterators that are left open
			keys := rapid.SliceOfN(rapid.ByteRange('a', 'd'), 1, 3)
			together, single := store.NewReader(engine, 1), store.NewReader(engine, 1)
			get := func(key []byte) {
				got, found := together.Get(key)
				if want, ok := single.Get(key); found != ok || !bytes.Equal(got, want) {
					t.Fatalf("row %s: %d bytes, %t; want %d, %t", key, len(got), found, len(want), ok)
				}
			}
			scan := func() {
				start, end := keys.Draw(t, "start"), keys.Draw(t, "end")
				if got, want := rowsOf(together, start, end), rowsOf(single, start, end); !slices.Equal(got, want) {
					t.Fatalf("from %s to %s: %d rows, want %d", start, end, len(got), len(want))
				}
			}
			for round := range byte(6) {
				write(t, engine, func(b store.Batch) {
					b.DeleteRange(store.AppendKey(nil, 1, keys.Draw(t, "from")), store.AppendKey(nil, 1, keys.Draw(t, "to")))
					for i := range 20 {
						b.Set(store.AppendKey(nil, uint32(1+i%2), keys.Draw(t, "set")), bytes.Repeat([]byte{round}, i*100))
						b.Delete(store.AppendKey(nil, uint32(i%3), keys.Draw(t, "delete")))
					}
				})
				if p, ok := engine.(*store.Pebble); ok && round < 4 {
					if err := p.Sink(round == 1); err != nil {
						t.Fatal(err)
					}
				}
				together.Together(func() {
					for range 10 {
						get(keys.Draw(t, "get"))
						scan()
						together.Scan(keys.Draw(t, "outer"), nil, func(key, _ []byte) bool { get(key); scan(); return false })
					}
				})
			}
			if err := errors.Join(together.Err(), single.Err()); err != nil {
				t.Fatal(err)
			}
		})
	})
}

func TestReadsTogetherShareTheirIterators(t *testing.T) {
	forEachEngine(t, func(t *testing.T, open func(rapid.TB) store.Engine) {
		engine := open(t)
		defer mustClose(t, engine)
		r := store.NewReader(engine, 1)
		defer func() {
			if m := engine.Metrics(); recover() == nil || m.Iters != 2 || m.Gets != 10 {
				t.Errorf("%d iterators for %d single rows and as many scans", m.Iters, m.Gets)
			}
		}()
		r.Together(func() {
			for range 10 {
				r.Get([]byte("a"))
				rowsOf(r, nil, nil)
			}
			panic("a row that cannot be read leaves none open")
		})
	})
}
