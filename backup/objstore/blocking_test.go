//go:build unix

package objstore

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOpeningAFileThatHangsEndsWithTheContext(t *testing.T) {
	dir := Directory(t.TempDir())
	must(t, syscall.Mkfifo(dir.path("pipe"), 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := dir.Open(ctx, "pipe"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	pipe, err := os.OpenFile(dir.path("pipe"), os.O_RDWR, 0) // this releases the abandoned call
	must(t, err)
	must(t, pipe.Close())
}

func TestATransferThatHangsIsAbandoned(t *testing.T) {
	for timeout, want := range map[time.Duration]error{time.Second: context.DeadlineExceeded, time.Hour: errHung} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			unwritten, _ := io.Pipe()
			_, unread := io.Pipe()
			defer unwritten.Close()
			defer unread.Close()
			if _, err := (&fileWriter{transfer{ctx: ctx}, unread}).Write([]byte("x")); !errors.Is(err, want) {
				t.Errorf("writing returned %v, want %v", err, want)
			}
			if _, err := (&fileReader{transfer{ctx: ctx}, unwritten, unwritten}).Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("reading returned %v, want %v", err, want)
			}
		})
	}
}
