package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// A change that somebody makes is brought to each shard by the node that leads it, and by no other.
func TestOnlyTheLeaderCopiesSettingsToAShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plane, engine := control.NewMemory().Plane(), store.OpenMemory()
		var mu sync.Mutex
		var brought []uint32
		s := &Settings{
			plane: plane, shards: shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3)), logger: slog.New(slog.DiscardHandler), now: func() int64 { return 1 },
			wake: loop.NewSignal(), led: map[uint32]bool{}, behind: map[uint32]bool{},
			view: func(shard uint32, fn func(rows.Reader) error) error { return fn(store.NewReader(engine, shard)) },
			doAll: func(_ context.Context, cmds []shard.Command) []shard.Outcome {
				mu.Lock()
				defer mu.Unlock()
				for _, c := range cmds {
					brought = append(brought, c.Shard)
				}
				return make([]shard.Outcome, len(cmds))
			},
		}
		ctx, cancel := context.WithCancel(t.Context())
		var g errgroup.Group
		g.Go(func() error { return s.Run(ctx) })
		expect := func(when string, want ...uint32) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(brought, want) {
				t.Errorf("%s: brought to %v, want %v", when, brought, want)
			}
			brought = nil
		}
		change := func(name string) {
			t.Helper()
			if _, err := plane.PutSetting(ctx, control.Setting{Queue: &storagev1.QueueSettings{Name: name}}, 0); err != nil {
				t.Fatal(err)
			}
		}
		change("a")
		expect("nothing is led")
		s.Established(2)
		expect("a leadership begins", 2)
		change("b")
		expect("a change", 2)
		s.markStale([]uint32{2})
		expect("the shard lags", 2, 2) // the rows here stay as they are, so that all of it is lacking each time
		s.markStale([]uint32{1, 3})
		expect("others lag")
		s.SteppedDown(2)
		change("c")
		expect("a leadership has ended")
		cancel()
		if err := g.Wait(); err != nil {
			t.Error(err)
		}
	})
}

// countingPlane counts the settings that are listed.
type countingPlane struct {
	control.Plane
	listed *int
}

func (p countingPlane) ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error) {
	all, err := p.Plane.ListSettings(ctx, kind)
	*p.listed += len(all)
	return all, err
}

// countingRows counts point reads.
type countingRows struct {
	rows.Reader
	reads *int
}

func (r countingRows) Get(key []byte) ([]byte, bool) {
	*r.reads++
	return r.Reader.Get(key)
}

func TestAChangeReadsNoOtherSettingsUnlessItFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queues, shards = 100, 2
		var listed, reads, proposed int
		var failure error
		plane, engine := countingPlane{control.NewMemory().Plane(), &listed}, store.OpenMemory()
		s := &Settings{
			plane: plane, wake: loop.NewSignal(), led: map[uint32]bool{}, behind: map[uint32]bool{},
			failures: NewFailures(slog.New(slog.DiscardHandler)),
			view: func(shard uint32, fn func(rows.Reader) error) error {
				return fn(countingRows{store.NewReader(engine, shard), &reads})
			},
			doAll: func(_ context.Context, cmds []shard.Command) []shard.Outcome {
				outcomes := make([]shard.Outcome, len(cmds))
				proposed, outcomes[0].Err, failure = proposed+len(cmds), failure, nil
				return outcomes
			},
		}
		create := func(name string) {
			if _, err := plane.PutSetting(t.Context(), control.Setting{Queue: &storagev1.QueueSettings{Name: name}}, 0); err != nil {
				t.Fatal(err)
			}
		}
		settle := func() {
			time.Sleep(2 * settingsRetry)
			synctest.Wait()
		}
		for i := range queues {
			create(strconv.Itoa(i))
		}
		go func() { _ = s.Run(t.Context()) }()
		for id := range uint32(shards) {
			s.Established(id)
		}
		settle()
		listed, reads, proposed = 0, 0, 0
		create("one more")
		if settle(); listed != 0 || reads > 2*shards || proposed != shards {
			t.Errorf("a change listed %d settings, read %d rows and proposed %d commands", listed, reads, proposed)
		}
		failure = errors.New("no quorum")
		create("another")
		if settle(); listed != queues+2 {
			t.Errorf("%d settings were listed after a failure, want all", listed)
		}
	})
}

// brokenWatch is a control plane whose watch of the settings ends with err.
type brokenWatch struct {
	control.Plane
	err error
}

func (p brokenWatch) WatchSettings(context.Context, func(control.Setting)) error { return p.err }

func TestSettingsReportAWatchThatHasEnded(t *testing.T) {
	broken := errors.New("broken")
	s := &Settings{plane: brokenWatch{err: broken}, wake: loop.NewSignal()}
	if err := s.Run(t.Context()); !errors.Is(err, broken) {
		t.Errorf("Run returned %v", err)
	}
}

func TestSettingsOutlastAnUnavailableControlPlane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := control.NewMemory()
		memory.SetUnavailable(true)
		s := &Settings{
			plane: memory.Plane(), wake: loop.NewSignal(), failures: NewFailures(slog.New(slog.DiscardHandler)),
			led: map[uint32]bool{1: true}, behind: map[uint32]bool{},
		}
		s.markStale([]uint32{1})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.Run(ctx); err != nil || ctx.Err() == nil {
			t.Errorf("Run returned %v; its context: %v", err, ctx.Err())
		}
	})
}
