package admin

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// startHistory runs the history of a node that has replicas of shards 1 and 2, leads some of them, and verifies hourly.
func startHistory(t *testing.T, plane *control.Memory, led ...uint32) (h *History, stop func()) {
	logger := slog.New(slog.DiscardHandler)
	h = NewHistory(HistoryConfig{
		Map:     inShard3,
		Records: plane.Plane(), Every: time.Hour, Replicas: func() (_, _ []uint32) { return []uint32{1, 2}, led },
		Alarms: alarm.NewBoard(logger, func() int64 { return 1 }), Logger: logger,
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() { _ = h.Run(ctx) }()
	synctest.Wait()
	return h, func() { cancel(); synctest.Wait() }
}

func wantAlarms(t *testing.T, h *History, want ...string) {
	t.Helper()
	var got []string
	for _, a := range h.cfg.Alarms.List() {
		got = append(got, a.Name)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("alarms %v, want %v", h.cfg.Alarms.List(), want)
	}
}

// verdict returns the outcome of a verification with these replicas.
func verdict(replicas ...backend.ReplicaVerification) *outcome {
	report := backend.ShardVerification{Replicas: replicas}
	judge(&report)
	return outcomeOf(&report, time.Second)
}

var (
	soundReplica   = backend.ReplicaVerification{Node: "n1", Done: true, Rows: 5}
	damagedReplica = backend.ReplicaVerification{Node: "n2", Done: true, Rows: 5, ViolationCount: 1}
	missingReplica = backend.ReplicaVerification{Node: "n3", Reason: "unreachable"}
)

func TestVerdictsSurviveRestartsAndReachEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plane := control.NewMemory()
		first, stop := startHistory(t, plane, 1)
		verifiedMS := time.Now().UnixMilli()
		first.note(t.Context(), 1, verdict(soundReplica))
		time.Sleep(time.Minute)
		first.note(t.Context(), 1, verdict(missingReplica, damagedReplica))
		wantAlarms(t, first, wrongAlarm, incompleteAlarm)
		stop()

		restarted, _ := startHistory(t, plane)
		other, _ := startHistory(t, plane, 1)
		other.note(t.Context(), 1, verdict(missingReplica, soundReplica)) // does not show that the damage is gone
		wantAlarms(t, other, wrongAlarm, incompleteAlarm)
		if message := restarted.cfg.Alarms.List()[0].Message; !strings.Contains(message, "shard 1: 1 invariant violations on n2") ||
			restarted.LastVerified()[1] != verifiedMS {
			t.Errorf("after a restart: %q, verified at %v", message, restarted.LastVerified())
		}
		other.note(t.Context(), 1, verdict(soundReplica))
		time.Sleep(2 * historyRefresh)
		wantAlarms(t, restarted)
	})
}

func TestVerdictIsStoredWhenTheControlPlaneReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plane := control.NewMemory()
		h, _ := startHistory(t, plane)
		plane.SetUnavailable(true)
		h.note(t.Context(), 2, verdict(damagedReplica))
		time.Sleep(time.Minute)
		wantAlarms(t, h, wrongAlarm)
		plane.SetUnavailable(false)
		time.Sleep(2 * historyRefresh)
		other, _ := startHistory(t, plane)
		wantAlarms(t, other, wrongAlarm)
	})
}

func TestShardIsOverdueAfterThreeIntervalsDespiteRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plane := control.NewMemory()
		h, stop := startHistory(t, plane, 1)
		wantAlarms(t, h)
		time.Sleep(3*time.Hour - time.Minute)
		stop()
		h, _ = startHistory(t, plane, 1)
		wantAlarms(t, h)
		time.Sleep(2 * time.Minute)
		wantAlarms(t, h, overdueAlarm)
		h.note(t.Context(), 1, verdict(missingReplica))
		wantAlarms(t, h, incompleteAlarm, overdueAlarm)
		h.note(t.Context(), 1, verdict(soundReplica))
		wantAlarms(t, h)
	})
}

func TestPeriodicVerificationIsScheduledBySize(t *testing.T) {
	large := backend.ReplicaVerification{Node: "n1", Done: true, Rows: 72_000_000} // two hours for each of the two shards
	for _, c := range []struct {
		name    string
		replica backend.ReplicaVerification
		during  time.Duration
		runs    int
	}{
		{"a new cluster waits", soundReplica, 59 * time.Minute, 0},
		{"small shards are verified hourly", soundReplica, 330 * time.Minute, 5},
		{"large shards are verified less often", large, 8 * time.Hour, 2},
		{"an incomplete verification is repeated", missingReplica, 89*time.Minute + 30*time.Second, 15},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, _ := startHistory(t, control.NewMemory(), 1, 2)
			ctx, cancel := context.WithTimeout(t.Context(), c.during)
			defer cancel()
			runs := map[uint32]int{}
			h.verifyPeriodically(ctx, func(shard uint32) {
				runs[shard]++
				h.note(ctx, shard, verdict(c.replica))
			})
			if runs[2] != c.runs {
				t.Errorf("%s: runs by shard are %v, want %d for shard 2", c.name, runs, c.runs)
			}
		})
	}
}
