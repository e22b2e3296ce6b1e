package node

import (
	"errors"
	"fmt"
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
