package durable_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

func TestOnlyAnAbsentPayloadIsTrue(t *testing.T) {
	f := start(t)
	f.signal("absent", "")
	f.signal("null", "null")
	f.signal("false", "false")
	f.work(func(ctx context.Context) error {
		for _, signal := range []string{"absent", "null", "false", "unsent"} {
			f.note(durable.Wait[bool](ctx, signal, -1))
		}
		f.note(durable.WaitAny[any](ctx, "any", 0, "absent"))
		f.note(durable.WaitAny[[]byte](ctx, "bytes", 0, "absent"))
		return nil
	})
	f.Advance(time.Second)
	f.expectEvents("true true <nil>", "false true <nil>", "false true <nil>", "false false <nil>", "absent true <nil>", "absent [] <nil>")
}

func TestAChildsFailureIsNotRetried(t *testing.T) {
	f := start(t)
	f.work(func(ctx context.Context) error {
		f.note("attempt")
		child, _ := durable.Start(ctx, "child", square, -1, client.Job{})
		return fmt.Errorf("square: %w", errorOf(child.Result(ctx)))
	})
	f.Advance(time.Hour)
	f.expectEvents("attempt", "attempt")
	f.expectState("parent", "DEAD")
}
