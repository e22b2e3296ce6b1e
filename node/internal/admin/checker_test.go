package admin

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// slowSnapshot takes a minute to open each iterator.
type slowSnapshot struct{ store.Snapshot }

func (s slowSnapshot) NewIter(start, end []byte) (store.Iterator, error) {
	time.Sleep(time.Minute)
	return s.Snapshot.NewIter(start, end)
}

func TestCheckRunsWhilePolledAndIsCancelledOtherwise(t *testing.T) {
	for _, polled := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			v := NewChecker(slog.New(slog.DiscardHandler), builtinSchedules(), inShard3, 100)
			go func() { _ = v.Run(t.Context()) }()
			running, runningRows := snapshotOf(t, 2500)
			queued, queuedRows := snapshotOf(t, 1)
			queued.ID = "queued"
			v.Enqueue(running, slowSnapshot{runningRows})
			v.Enqueue(queued, queuedRows)
			if !polled {
				time.Sleep(abandonTimeout + time.Second)
				if found := v.result(3, queued.ID); found.Reason != errAbandoned.Error() || queuedRows.closed != 1 {
					t.Errorf("the queued check: %v, closed %d times", found, queuedRows.closed)
				}
				time.Sleep(time.Hour)
				if found := v.result(3, running.ID); found.Reason != errAbandoned.Error() || runningRows.closed != 1 || v.progress.Load() > 100 {
					t.Errorf("the running check: %v, closed %d times, %d rows read", found, runningRows.closed, v.progress.Load())
				}
				return
			}
			began := time.Now()
			got := awaitFindings(t.Context(), "n1", func() (*clusterv1.VerificationResponse, error) { return v.result(3, running.ID), nil })
			if !got.Done || got.Rows != 2500 || runningRows.closed != 1 || time.Since(began) < stallTimeout {
				t.Errorf("after %v: %+v, closed %d times", time.Since(began), got, runningRows.closed)
			}
		})
	}
}

func TestRepeatedVerifyCommandKeepsTheFirstSnapshot(t *testing.T) {
	v := NewChecker(slog.New(slog.DiscardHandler), builtinSchedules(), inShard3, 100)
	defer v.drop()
	first, firstRows := snapshotOf(t, 1)
	second, secondRows := snapshotOf(t, 1)
	second.Index++
	v.Enqueue(first, firstRows)
	v.Enqueue(second, secondRows)
	if found := v.result(3, first.ID); found.Index != first.Index || firstRows.closed != 0 || secondRows.closed != 1 {
		t.Errorf("%v; closed %d and %d times", found, firstRows.closed, secondRows.closed)
	}
}

func TestVerifierWaitsAsLongAsACheckProgresses(t *testing.T) {
	const end = 5 * time.Hour
	pending := func(index uint64, progress time.Duration) (*clusterv1.VerificationResponse, error) {
		return &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING, Index: index, Progress: uint64(progress)}, nil
	}
	outage := func(length time.Duration) func(time.Duration) (*clusterv1.VerificationResponse, error) {
		return func(at time.Duration) (*clusterv1.VerificationResponse, error) {
			if at > time.Hour && at < time.Hour+length {
				return nil, errors.New("unreachable")
			}
			return pending(7, at)
		}
	}
	for _, c := range []struct {
		respond func(at time.Duration) (*clusterv1.VerificationResponse, error)
		endsAt  time.Duration
		reason  string
	}{
		{outage(0), end, ""},
		{outage(maxUnreachableTimeout / 2), end, ""},
		{outage(time.Hour), time.Hour + maxUnreachableTimeout, "unreachable"},
		{func(at time.Duration) (*clusterv1.VerificationResponse, error) { return pending(7, min(at, time.Hour)) }, time.Hour + stallTimeout, "no progress"},
		{func(time.Duration) (*clusterv1.VerificationResponse, error) { return pending(0, 0) }, catchUpTimeout, "not applied"},
		{func(at time.Duration) (*clusterv1.VerificationResponse, error) {
			return pending(uint64(1-at/time.Hour), at)
		}, time.Hour, "restarted"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			got := awaitFindings(t.Context(), "n1", func() (*clusterv1.VerificationResponse, error) {
				if time.Since(began) >= end {
					return &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_DONE}, nil
				}
				return c.respond(time.Since(began))
			})
			if took := time.Since(began); got.Done != (c.reason == "") || !strings.Contains(got.Reason, c.reason) || (took-c.endsAt).Abs() > 3*time.Second {
				t.Errorf("after %v: %+v; want %q after %v", took, got, c.reason, c.endsAt)
			}
		})
	}
}

func TestCheckReportsAJobOfAnotherShard(t *testing.T) {
	request, rows := snapshotOf(t, 0, keys.Job("t", "j"))
	v := NewChecker(nil, builtinSchedules(), shard.NewLiveMap(shard.EvenMap(1, 4)), 100)
	found, err := v.check(t.Context(), checkJob{request, rows})
	if err != nil || !strings.Contains(found.String(), "belongs to shard 4") {
		t.Errorf("%v, %v", found, err)
	}
}

func TestCheckPausesToKeepItsShareOfACore(t *testing.T) {
	for _, tc := range []struct {
		busy       time.Duration
		cpuPercent int
		want       time.Duration
	}{
		{time.Millisecond, 100, 0},
		{time.Millisecond, 25, 3 * time.Millisecond},
		{time.Millisecond, 1, 99 * time.Millisecond},
		{time.Minute, 50, maxCheckBatch},
	} {
		if got := checkPause(tc.busy, tc.cpuPercent); got != tc.want {
			t.Errorf("after %v at %d %%: pause of %v, want %v", tc.busy, tc.cpuPercent, got, tc.want)
		}
	}
}
