package client

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestEachWarningCodeIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := &warningLog{logger: slog.New(slog.NewTextHandler(&out, nil))}
		for i, step := range []struct {
			after time.Duration
			code  string
			lines int
		}{{0, "a", 1}, {warningInterval - 1, "a", 1}, {0, "b", 2}, {1, "a", 3}} {
			time.Sleep(step.after)
			l.log(&carillonv1.Warning{Code: step.code, Message: "careful"})
			if got := strings.Count(out.String(), "message=careful"); got != step.lines {
				t.Fatalf("step %d: %d lines, want %d", i, got, step.lines)
			}
		}
	})
}
