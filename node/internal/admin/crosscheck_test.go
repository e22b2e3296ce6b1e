package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// twoShards is a control plane and the rows of shards 1 and 2. Shard 1 coordinates every limit.
type twoShards struct {
	t      *testing.T
	plane  *control.Memory
	engine store.Engine
	// beforeView, if set, is called before each read of a shard.
	beforeView func(shard uint32)
}

func newTwoShards(t *testing.T) *twoShards {
	return &twoShards{t: t, plane: control.NewMemory(), engine: store.OpenMemory()}
}

func (c *twoShards) View(_ context.Context, shard uint32, _ bool, fn func(rows.Reader) error) error {
	if c.beforeView != nil {
		c.beforeView(shard)
	}
	return fn(store.NewReader(c.engine, shard))
}

func (c *twoShards) set(shard uint32, key []byte, row interface{ MarshalVT() ([]byte, error) }) {
	value, err := row.MarshalVT()
	if err == nil {
		b := c.engine.NewBatch()
		b.Set(store.AppendKey(nil, shard, key), value)
		_, err = c.engine.Commit(b, false)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// putQueue stores the next version of queue "q" in the control plane and in the given shards.
func (c *twoShards) putQueue(q *storagev1.QueueSettings, shards ...uint32) *storagev1.QueueSettings {
	q.Name = "q"
	stored, err := c.plane.Plane().PutSetting(c.t.Context(), control.Setting{Queue: q}, q.Version)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, shard := range shards {
		c.set(shard, keys.Queue("q"), stored.Queue)
	}
	return stored.Queue
}

func (c *twoShards) permit(shard uint32, p *storagev1.Permits) {
	c.set(shard, keys.Permits(storagev1.LimitOf_LIMIT_OF_QUEUE, "q"), p)
}

// want checks shard 1 and expects a result, and a problem that contains text.
func (c *twoShards) want(result backend.VerifyResult, text string) {
	c.t.Helper()
	m, err := shard.NewMap(1, []uint32{1, 2}, shard.EvenMap(1, 1).Slots())
	if err != nil {
		c.t.Fatal(err)
	}
	report := backend.ShardVerification{Shard: 1, Result: backend.VerifyOK}
	vf := &Verifier{Cross: &CrossChecker{Plane: c.plane.Plane(), Viewer: c, Map: shard.NewLiveMap(m)}}
	vf.checkAcrossShards(c.t.Context(), &report)
	if report.Result != result || !strings.Contains(fmt.Sprint(report.Problems), text) || (result == backend.VerifyWrong) != (len(report.ClusterViolations) == 1) {
		c.t.Errorf("got %+v, want result %d and %q", report, result, text)
	}
}

func TestSettingsThatStayDifferentAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTwoShards(t)
		c.set(1, keys.Queue("q"), &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true})
		c.want(backend.VerifyWrong, `the control plane lacks the settings of queue "q"`)
		q := c.putQueue(&storagev1.QueueSettings{})
		c.want(backend.VerifyWrong, `version 1 of queue "q" differs`)
		q = c.putQueue(q)
		c.want(backend.VerifyWrong, "the shard has version 1 of queue \"q\", but the control plane has version 2")
		c.putQueue(q, 1)
		c.want(backend.VerifyOK, "")

		c = newTwoShards(t)
		c.putQueue(&storagev1.QueueSettings{}, 2)
		c.want(backend.VerifyWrong, `the shard lacks the settings of queue "q"`)
	})
}

func TestSettingsInFlightAndEndedPausesAreAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTwoShards(t)
		q, began := c.putQueue(&storagev1.QueueSettings{Paused: true, Pause: &storagev1.Pause{UntilMs: 1}}), time.Now()
		c.beforeView = func(shard uint32) { // the change arrives just in time
			if time.Since(began) >= (settingsComparisons-1)*crossCheckPause {
				c.set(shard, keys.Queue("q"), q)
			}
		}
		c.want(backend.VerifyOK, "")
		c.beforeView = func(shard uint32) { // the shard is always one change behind
			c.set(shard, keys.Queue("q"), q)
			q = c.putQueue(q)
		}
		c.want(backend.VerifyOK, "")
		c.beforeView, q.Pause.Over = nil, true
		c.set(1, keys.Queue("q"), q)
		c.want(backend.VerifyOK, "")
	})
}

func TestPermitsMustNotExceedTheirLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, rate := newTwoShards(t), &storagev1.Rate{Starts: 1, PerMs: 1000}
		c.putQueue(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: 5, Concurrency: 10, Rate: rate}}, 1, 2)
		c.permit(1, &storagev1.Permits{Era: 5, Version: 1, Concurrency: 6, Parts: 1})
		c.permit(2, &storagev1.Permits{Era: 5, Version: 2, Concurrency: 4})
		c.want(backend.VerifyOK, "")
		c.permit(2, &storagev1.Permits{Era: 5, Version: 2, Concurrency: 5})
		c.want(backend.VerifyWrong, `the shards hold 11 permits of queue "q", whose concurrency limit is 10`)
		c.permit(2, &storagev1.Permits{Era: 5, Version: 2, Parts: 1})
		c.want(backend.VerifyWrong, "the shards hold 2 shares of the rate limit")
		c.permit(2, &storagev1.Permits{Era: 4, Version: 2, Concurrency: 10})
		c.want(backend.VerifyOK, "")

		version := uint64(2)
		c.beforeView = func(shard uint32) { // the permits always move to the shard that is read next
			version += 2
			c.permit(3-shard, &storagev1.Permits{Era: 5, Version: version})
			c.permit(shard, &storagev1.Permits{Era: 5, Version: version + 1, Concurrency: 10})
		}
		c.want(backend.VerifyOK, "")
	})
}

func TestUnreadableSettingsLeaveAVerificationIncomplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTwoShards(t)
		c.plane.SetUnavailable(true)
		c.want(backend.VerifyIncomplete, "read the control plane's settings")
		c.beforeView = func(shard uint32) { c.set(shard, keys.Queue("q"), undecodable{}) }
		c.want(backend.VerifyIncomplete, "read shard 1: corrupt row")
	})
}

type undecodable struct{}

func (undecodable) MarshalVT() ([]byte, error) { return []byte{0xFF}, nil }

func TestAShardMayLackOnlyATombstoneThatItHasForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTwoShards(t)
		c.putQueue(&storagev1.QueueSettings{})
		c.putQueue(&storagev1.QueueSettings{Version: 1, Deleted: true})
		c.want(backend.VerifyWrong, "the shard lacks")
		c.set(1, keys.Meta(), &storagev1.Meta{SettingsFloor: 2})
		c.want(backend.VerifyOK, "")
	})
}
