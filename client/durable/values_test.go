package durable_test

import (
	"context"
	"strings"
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
