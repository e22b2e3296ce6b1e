package eventlog

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// quietShards is a cluster without events until it is damaged. Then each shard has one record, which cannot be decoded.
type quietShards struct {
	*shard.LiveMap
	damaged, cutOff atomic.Bool
}

func (s *quietShards) View(_ context.Context, id uint32, stale bool, fn func(rows.Reader) error) error {
	if !s.Current().Has(id) {
		return &shard.Retired{Shard: id}
	}
	if !stale && s.cutOff.Load() {
		return errors.New("no quorum")
	}
	rows := quietRows{id, &storagev1.Meta{}}
	if s.damaged.Load() {
		rows.meta.EventOffset = 1
	}
	return fn(rows)
}

type quietRows struct {
	shard uint32
	meta  *storagev1.Meta
}

func (r quietRows) Get([]byte) ([]byte, bool) {
	value, err := r.meta.MarshalVT()
	return value, err == nil
}

func (quietRows) Scan(start, _ []byte, fn func(key, value []byte) bool) { fn(start, []byte{0xff}) }

func TestAWaitLeavesNothingBehindHoweverItEnds(t *testing.T) {
	for _, end := range []string{"timeout", "cancel", "stop", "cut off", "corrupt event", "new map"} {
		synctest.Test(t, func(t *testing.T) {
			s, stop := &quietShards{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1))}, make(chan struct{})
			r, began, result := NewReader(s, "id"), time.Now(), make(chan error)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				result <- r.Await(ctx, Subject{Job: keys.JobRef{Tenant: "a", JobID: "b"}}, Wait{Timeout: time.Minute, Stop: stop},
					func(rows rows.Reader) (bool, error) { return rows.(quietRows).shard != 1, nil })
			}()
			synctest.Wait()
			var ok bool
			switch end {
			case "timeout":
				ok = <-result == nil
			case "cancel":
				cancel()
				ok = errors.Is(<-result, context.Canceled)
			case "stop":
				close(stop)
				ok = errors.Is(<-result, ErrStopped)
			case "cut off":
				s.cutOff.Store(true)
				ok = isUnavailable(<-result)
			case "corrupt event":
				s.damaged.Store(true)
				ok = errors.As(<-result, new(*shard.CorruptError))
			case "new map":
				s.Publish(shard.EvenMap(2, 2, 3))
				ok = <-result == nil
			}
			if took := time.Since(began); !ok || (took == time.Minute) != (end == "timeout") {
				t.Errorf("%s: ended after %v; with the right error: %t", end, took, ok)
			}
			if ws := r.watcher; ws.waiting[jobPolicy] != 0 || len(ws.watches) != 1 {
				t.Errorf("%s: waiters %v and watches %v remain", end, ws.waiting, ws.watches)
			}
		})
	}
}

func TestAWaitReadsNewEntriesAsSoonAsTheyAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, growth, result := &quietShards{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1))}, &Growth{}, make(chan error)
		r := NewReader(s, "id")
		r.Follow(growth)
		go func() {
			result <- r.Await(t.Context(), Subject{Job: keys.JobRef{Tenant: "a", JobID: "b"}}, Wait{Timeout: time.Minute},
				func(rows.Reader) (bool, error) { return false, nil })
		}()
		synctest.Wait()
		reportedAt := time.Now()
		s.damaged.Store(true) // the new entry ends the wait with an error
		growth.Report(1)
		if err := <-result; !shard.IsCorrupt(err) || time.Since(reportedAt) != 0 {
			t.Errorf("the wait ended after %v with %v", time.Since(reportedAt), err)
		}
	})
}

func TestAReplicaThatIsNotAheadOfTheFirstReadCannotEndAWait(t *testing.T) {
	s := &quietShards{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1))}
	s.damaged.Store(true) // the log ends at offset 1
	for confirmed, want := range []bool{true, false, false} {
		if got := NewReader(s, "id").isDoneAfter(t.Context(), 1, uint64(confirmed), func(rows.Reader) (bool, error) { return true, nil }); got != want {
			t.Errorf("after a read at offset %d: done is %t", confirmed, got)
		}
	}
}
