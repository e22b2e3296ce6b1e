package serve

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// startLog returns a queue whose lines go to an unbuffered pipe.
func startLog() (*logQueue, *io.PipeReader, *io.PipeWriter) {
	r, w := io.Pipe()
	q := newLogQueue(w)
	go q.run(slog.New(slog.NewTextHandler(w, nil)))
	return q, r, w
}

func TestABlockedLogDropsWhatDoesNotFitAndSaysSoLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r, w := startLog()
		fmt.Fprintln(q, "first")
		synctest.Wait()
		const lineBytes = 1 << 10
		for i := range maxQueuedLogBytes/lineBytes + 3 {
			fmt.Fprintf(q, "%0*d\n", lineBytes-1, i)
		}
		if dropped := q.dropped.Load(); dropped != 3 {
			t.Errorf("%d lines were dropped, want 3", dropped)
		}
		go func() {
			q.close()
			w.Close()
		}()
		log, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSpace(string(log)), "\n")
		if len(lines) != 1+maxQueuedLogBytes/lineBytes+1 || lines[0] != "first" || !strings.HasSuffix(lines[len(lines)-1], " lines=3") {
			t.Errorf("the log has %d lines, and ends with %.200q", len(lines), lines[len(lines)-1])
		}
	})
}

func TestLinesForAReaderThatHasGoneAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r, _ := startLog()
		r.Close()
		fmt.Fprintln(q, "one")
		fmt.Fprintln(q, "two")
		q.close()
		if dropped := q.dropped.Load(); dropped != 2 {
			t.Errorf("%d lines were dropped, want 2", dropped)
		}
	})
}

func TestABlockedLogDelaysTheExitOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r, _ := startLog()
		defer r.Close()
		fmt.Fprintln(q, "stopping")
		began := time.Now()
		q.close()
		if waited := time.Since(began); waited != logFlushTimeout {
			t.Errorf("closing took %v", waited)
		}
	})
}
