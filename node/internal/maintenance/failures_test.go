package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

func TestFailuresToCopySettingsAreLoggedAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		logger, engine := slog.New(slog.NewTextHandler(&log, nil)), store.OpenMemory()
		s := &Settings{
			plane: control.NewMemory().Plane(), shards: shard.NewLiveMap(shard.EvenMap(1, 1)), logger: logger, now: func() int64 { return 1 },
			wake: loop.NewSignal(), led: map[uint32]bool{1: true}, behind: map[uint32]bool{}, failures: NewFailures(logger),
			view: func(shard uint32, fn func(rows.Reader) error) error { return fn(store.NewReader(engine, shard)) },
			doAll: func(context.Context, []shard.Command) []shard.Outcome {
				return []shard.Outcome{{Err: errors.New("no quorum")}}
			},
		}
		if _, err := s.PutQueue(t.Context(), &storagev1.QueueSettings{Name: "q"}, 0); err == nil || !strings.Contains(log.String(), "no quorum") {
			t.Errorf("the write returned %v and logged %q", err, &log)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second+settingsRetry/2)
		defer cancel()
		if err := s.Run(ctx); err != nil {
			t.Fatal(err)
		}
		if strings.Count(log.String(), "level=WARN") != 2 {
			t.Errorf("want one warning per minute, got:\n%s", &log)
		}
		if count := s.failures.counts[workSettings]; count != 92 {
			t.Errorf("the write and 91 retries count as %d failures", count)
		}
	})
}
