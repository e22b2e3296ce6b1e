package maintenance

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// splittingShards has the shards 1 and 2, and splits shard 1 into 3 and 4 once it has applied a number of commands. Each step of
// a task handles one row.
type splittingShards struct {
	local    *hosted.Shards
	failures *Failures

	mu         sync.Mutex
	untilSplit int
	done, left map[uint32]uint64
	applied    []shard.Command
}

func splitAfter(t *testing.T, commands int) *splittingShards {
	s := &splittingShards{
		local:    &hosted.Shards{Map: shard.NewLiveMap(shard.EvenMap(1, 1, 2)), Clock: clock.NewVirtual(1, 0)},
		failures: NewFailures(slog.New(slog.DiscardHandler)), untilSplit: commands, done: map[uint32]uint64{}, left: map[uint32]uint64{1: 6, 2: 4},
	}
	t.Cleanup(func() {
		if len(s.failures.warnedAt) > 0 {
			t.Errorf("the split was reported as a failure: %v", s.failures.counts)
		}
	})
	return s
}

func (s *splittingShards) Do(_ context.Context, id uint32, cmd *storagev1.Command) (result.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id == 1 {
		if s.untilSplit--; s.untilSplit < 0 {
			return result.Result{}, s.split()
		}
	}
	s.applied = append(s.applied, shard.Command{Shard: id, Command: cmd})
	if cmd.StepTask != nil && s.left[id] > 0 {
		s.left[id]--
		s.done[id]++
	}
	return result.Result{Task: &storagev1.Task{DoneCount: s.done[id], Finished: s.left[id] == 0}, More: s.left[id] > 0}, nil
}

// split returns the error of the parent's command. It fails if the parent is used again afterwards.
func (s *splittingShards) split() error {
	m, err := s.local.Map.Current().Apply(shard.Split{Parent: 1, Heir: 3, Other: 4, Pivot: 1024, Version: 2})
	if err != nil {
		return err
	}
	s.done[3], s.left[3], s.left[4] = s.done[1], s.left[1]/2, s.left[1]-s.left[1]/2
	s.local.Map.Publish(m)
	return &shard.Retired{Shard: 1, Version: 2}
}

func (s *splittingShards) DoAll(ctx context.Context, cmds []shard.Command) (outcomes []shard.Outcome) {
	for _, c := range cmds {
		res, err := s.Do(ctx, c.Shard, c.Command)
		outcomes = append(outcomes, shard.Outcome{Result: res, Err: err})
	}
	return outcomes
}

func TestATaskCountsExactlyWhicheverCommandMeetsTheSplit(t *testing.T) {
	for commands := range 7 {
		synctest.Test(t, func(t *testing.T) {
			s := splitAfter(t, commands)
			tasks := NewTasks(s.local, s, nil, func() {}, s.failures)
			go func() { _ = tasks.Run(t.Context()) }()
			if got, err := tasks.RunTask(t.Context(), purgeTask()); err != nil || !got.Finished || got.Done != 10 {
				t.Errorf("split after %d commands: %+v, %v", commands, got, err)
			}
		})
	}
}

func TestASettingReachesTheChildrenOfASplit(t *testing.T) {
	s := splitAfter(t, 0)
	settings := NewSettings(control.NewMemory().Plane(), s.local, s, s.failures, s.failures.logger)
	if _, err := settings.PutQueue(t.Context(), &storagev1.QueueSettings{Name: "q"}, backend.AnyVersion); err != nil {
		t.Fatal(err)
	}
	for _, id := range []uint32{2, 3, 4} {
		if !slices.ContainsFunc(s.applied, func(c shard.Command) bool { return c.Shard == id }) {
			t.Errorf("shard %d lacks the setting", id)
		}
	}
}

func TestPermitsAreRequestedFromTheChildOfASplitCoordinator(t *testing.T) {
	s := splitAfter(t, 1)
	want := shares.Want{Shard: 2, Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: "q", Concurrency: 1}
	coordinator := func() uint32 { return s.local.Map.ShardOf(want.Of.String(), want.Name) }
	for coordinator() != 1 {
		want.Name += "q"
	}
	permits := NewPermits(s.local, s, s.failures)
	permits.wants = func() []shares.Want { return []shares.Want{want} }
	for range 3 {
		permits.Ask(t.Context())
	}
	before, after := s.applied[0].Command.AskPermits.Items[0], s.applied[1].Command.AskPermits.Items[0]
	if before.MapVersion != 0 || after.MapVersion != 2 || !slices.Equal(after.Shards, []uint32{2, 3, 4}) || s.applied[1].Shard != coordinator() {
		t.Errorf("the requests were %v", s.applied)
	}
}
