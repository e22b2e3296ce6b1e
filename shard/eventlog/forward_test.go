package eventlog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
)

// forwardFunc is a Forwarder for which every shard is remote.
type forwardFunc func(context.Context) error

func (forwardFunc) IsRemote(uint32) bool { return true }

func (f forwardFunc) AwaitChange(ctx context.Context, _ uint32, _ Subject, _ uint64) error {
	return f(ctx)
}

var someJob = Subject{Job: keys.JobRef{Tenant: "a", JobID: "b"}}

// awaitForwarded waits for a minute, or until check is done, on a node that forwards its waits to remote.
func awaitForwarded(t *testing.T, remote forwardFunc, check func() bool) error {
	r := NewReader(&quietShards{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1))}, "id")
	r.Follow(&Growth{Forwarder: remote})
	return r.Await(t.Context(), someJob, Wait{Timeout: time.Minute}, func(rows.Reader) (bool, error) { return check(), nil })
}

func TestAForwardedWaitEndsWhenTheOtherNodeResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		endsAt := time.Now().Add(time.Second + time.Millisecond)
		remote := func(context.Context) error {
			time.Sleep(time.Until(endsAt))
			return nil
		}
		err := awaitForwarded(t, remote, func() bool { return !time.Now().Before(endsAt) })
		if err != nil || time.Since(endsAt) != 0 {
			t.Errorf("the wait ended %v after the job, with %v", time.Since(endsAt), err)
		}
	})
}

func TestAWaitContinuesIfItCannotBeForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, calls := time.Now(), 0
		remote := func(context.Context) error {
			calls++
			return errors.New("unimplemented")
		}
		err := awaitForwarded(t, remote, func() bool { return false })
		if err != nil || time.Since(began) != time.Minute || calls != 1 {
			t.Errorf("the wait ended after %v and %d calls, with %v", time.Since(began), calls, err)
		}
	})
}

func TestAForwardedWaitReadsTheEventsThatItsCallerHasNotSeenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &quietShards{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1))}
		s.damaged.Store(true) // the event at offset 0 ends a wait with an error
		r, began := NewReader(s, "id"), time.Now()
		err := r.AwaitChange(t.Context(), 1, someJob, 0, nil)
		if !shard.IsCorrupt(err) || time.Since(began) != 0 {
			t.Errorf("from offset 0, the wait ended after %v with %v", time.Since(began), err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = r.AwaitChange(ctx, 1, someJob, 1, nil)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("from offset 1, the wait ended with %v", err)
		}
	})
}
