package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
)

func TestEachStorageFailureHasItsRemedy(t *testing.T) {
	for err, want := range map[error]string{
		fmt.Errorf("write: %w", syscall.ENOSPC):       spaceRemedy,
		errors.New("etcd: " + syscall.EDQUOT.Error()): spaceRemedy,
		fmt.Errorf("table: %w", store.ErrDamaged):     "replace it",
		syscall.EIO: "check the disk and start the node again; if the error returns, replace it",
	} {
		if got := remedyFor(err, "replace it"); got != want {
			t.Errorf("%v: %q, want %q", err, got, want)
		}
	}
}

func TestTheCauseOfAStorageFailureIsOneShortLine(t *testing.T) {
	longest := strings.Repeat("x", maxFatalBytes)
	for text, want := range map[string]string{"cause\nstack": "cause", longest: longest, longest + "x": longest + "..."} {
		if got := firstLine(errors.New(text)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTerminatorExitsWithItsCodeOrPanics(t *testing.T) {
	cause := errors.New("the disk is broken")
	for _, tc := range []struct {
		name      string
		terminate func(*Terminator, error)
		code      int
	}{
		{"storage failed", (*Terminator).StorageFailed, 70},
		{"refused", (*Terminator).Refused, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var log strings.Builder
			// run uses a goroutine of its own, which a fake Exit can end, and returns the value of its panic.
			run := func(exit func(int)) any {
				recovered := make(chan any)
				go func() {
					defer func() { recovered <- recover() }()
					tc.terminate(&Terminator{Logger: slog.New(slog.NewTextHandler(&log, nil)), Exit: exit}, cause)
				}()
				return <-recovered
			}
			var code int
			var logged string
			panicked := run(func(c int) {
				code, logged = c, log.String()
				runtime.Goexit()
			})
			if code != tc.code || panicked != nil {
				t.Errorf("exit code %d and panic %v, want code %d and no panic", code, panicked, tc.code)
			}
			if !strings.Contains(logged, cause.Error()) {
				t.Errorf("the cause was not logged before Exit: %q", logged)
			}
			for name, exit := range map[string]func(int){"without Exit": nil, "when Exit returns": func(int) {}} {
				if err, _ := run(exit).(error); !errors.Is(err, cause) {
					t.Errorf("%s: panic with %v, want %v", name, err, cause)
				}
			}
		})
	}
}
