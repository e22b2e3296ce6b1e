package maintenance

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// changingShards records the shards that receive commands, and publishes a new map at the first.
type changingShards struct {
	live    *shard.LiveMap
	reached []uint32
}

func (c *changingShards) Do(_ context.Context, id uint32, _ *storagev1.Command) (result.Result, error) {
	c.live.Publish(shard.EvenMap(2, 7))
	c.reached = append(c.reached, id)
	return result.Result{Task: &storagev1.Task{Finished: true}}, nil
}

func (c *changingShards) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	outcomes := make([]shard.Outcome, len(cmds))
	for i, cmd := range cmds {
		outcomes[i].Result, outcomes[i].Err = c.Do(ctx, cmd.Shard, cmd.Command)
	}
	return outcomes
}

func TestAnOperationKeepsItsMapAndTheNextUsesTheNewOne(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	for name, prepare := range map[string]func(*hosted.Shards, shard.Proposer) func() error{
		"settings": func(local *hosted.Shards, p shard.Proposer) func() error {
			settings := NewSettings(control.NewMemory().Plane(), local, p, NewFailures(logger), logger)
			return func() error {
				_, err := settings.PutQueue(t.Context(), &storagev1.QueueSettings{Name: "q"}, backend.AnyVersion)
				return err
			}
		},
		"tasks": func(local *hosted.Shards, p shard.Proposer) func() error {
			tasks := NewTasks(local, p, nil, func() {}, NewFailures(logger))
			return func() error {
				_, err := tasks.RunTask(t.Context(), purgeTask())
				return err
			}
		},
	} {
		shards := &changingShards{live: shard.NewLiveMap(shard.EvenMap(1, 1, 2))}
		operate := prepare(&hosted.Shards{Map: shards.live, Clock: clock.NewVirtual(1, 0)}, shards)
		for _, want := range [][]uint32{{1, 2}, {7}} {
			shards.reached = nil
			if err := operate(); err != nil || !slices.Equal(shards.reached, want) {
				t.Errorf("%s reached the shards %v, want %v; error: %v", name, shards.reached, want, err)
			}
		}
	}
}
