//go:build unix

package input

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestReadAllStopsAtItsLimit(t *testing.T) {
	if body, err := (Opener{Stdin: strings.NewReader("0123456789")}).ReadAll(t.Context(), Stdin, 10); err != nil || len(body) != 10 {
		t.Errorf("at the limit: %q, %v", body, err)
	}
	for _, name := range []string{Stdin, "/dev/zero"} {
		if _, err := (Opener{Stdin: strings.NewReader("0123456789")}).ReadAll(t.Context(), name, 9); !errors.Is(err, ErrTooLong) {
			t.Errorf("%s beyond the limit: %v", name, err)
		}
	}
}

func TestANamedPipeTimesOutWithoutAWriterAndWithASilentOne(t *testing.T) {
	name := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	opener := Opener{Idle: 10 * time.Millisecond}
	if _, err := opener.ReadAll(t.Context(), name, 10); !errors.Is(err, ErrIdle) {
		t.Errorf("without a writer: %v", err)
	}
	writer, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	if _, err := opener.ReadAll(t.Context(), name, 10); !errors.Is(err, ErrIdle) {
		t.Errorf("with a silent writer: %v", err)
	}
}
