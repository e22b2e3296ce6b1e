package client

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
)

func texts(log *capturedLog) (all []string) {
	for _, line := range log.Close() {
		all = append(all, attemptlog.Text(line))
	}
	return all
}

func TestWriterSplitsLinesWhereverTheWritesEnd(t *testing.T) {
	full := strings.Repeat("x", attemptlog.MaxLineBytes)
	output := "one\r\n\ntwo\x00\xff\n" + full + "\n" + full[1:] + "é" + full + "\nno break"
	want := []string{"one", "", "two\uFFFD\uFFFD", full, full[1:], "é" + full[2:], "xx", "no break"}
	for _, size := range []int{1, 7, 5000, len(output)} {
		w := &captureWriter{Log: newCapturedLog(func() {})}
		for piece := range slices.Chunk([]byte(output), size) {
			fmt.Fprintf(w, "%s", piece)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if got := texts(w.Log); !slices.Equal(got, want) {
			t.Errorf("writes of %d bytes: %.20q", size, got)
		}
	}
}

func TestHandlerCopiesEachRecordOnceAndRespectsTheLevelOfTheNext(t *testing.T) {
	var printed strings.Builder
	log := newCapturedLog(func() {})
	logOf := func(context.Context) *capturedLog { return log }
	next := slog.NewTextHandler(&printed, &slog.HandlerOptions{Level: slog.LevelWarn})
	logger := slog.New(newCaptureHandler(newCaptureHandler(next, logOf), logOf)).With("time", "noon")
	logger.Debug("hidden")
	logger.WithGroup("mail").Info("sent", "to", "a b")
	logger.Error("first\nsecond")
	want := []string{`INFO sent time=noon mail.to="a b"`, "ERROR first", "ERROR second time=noon"}
	if got := texts(log); !slices.Equal(got, want) {
		t.Errorf("captured %q, want %q", got, want)
	}
	if got := printed.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "first") {
		t.Errorf("printed %q", got)
	}
}
