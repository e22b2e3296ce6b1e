package durable_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client/durable"
)

func TestAResultThatWouldBeReadBackChangedIsRefused(t *testing.T) {
	for name, value := range map[string]any{"type": 1, "value": map[string]any{"id": int64(1<<53 + 1)}} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.work(func(ctx context.Context) error {
				f.note(durable.Run(ctx, "text", returning[any]("1")))
				return errorOf(durable.Run(ctx, "price", returning(value)))
			})
			f.Advance(time.Second)
			f.expectEvents("1 <nil>")
			if e := f.expectState("parent", "DEAD"); !strings.Contains(e.GetError(), "declare its type instead of any") {
				t.Errorf("the job failed with %q", e.GetError())
			}
		})
	}
}

func TestASignalThatWouldBeRoundedIsRefusedUnlessItWasReadBefore(t *testing.T) {
	for name, wasRead := range map[string]bool{"new": false, "replayed": true} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			var isExact atomic.Bool // as for a handler that has since changed its type
			isExact.Store(wasRead)
			f.work(func(ctx context.Context) (err error) {
				if isExact.Load() {
					_, _, err = durable.Wait[int64](ctx, "id", 0)
				} else {
					_, _, err = durable.Wait[any](ctx, "id", 0)
				}
				if err != nil {
					return err
				}
				return durable.Sleep(ctx, "pause", time.Hour)
			})
			f.signal("id", "9007199254740993")
			f.Advance(time.Second)
			if wasRead {
				isExact.Store(false)
				f.Advance(2 * time.Hour)
				f.expectState("parent", "SUCCEEDED")
			} else if e := f.expectState("parent", "RETRYING"); !strings.Contains(e.GetError(), "declare its type instead of any") {
				t.Errorf("the job failed with %q", e.GetError())
			}
		})
	}
}
