package serve

import (
	"io"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// maxQueuedLogBytes bounds the lines that wait for the log's reader, in addition to those that are being written.
	maxQueuedLogBytes = 1 << 20
	// logFlushTimeout is how long a stopping node waits for the reader to take the last lines.
	logFlushTimeout = 2 * time.Second
)

// logQueue writes a node's log on a goroutine of its own, so that a slow reader cannot block the node. Each call of Write must be one
// line. The lines that do not fit in the queue, or that cannot be written, are dropped and counted. It is safe for concurrent use.
type logQueue struct {
	out     io.Writer
	dropped atomic.Uint64

	mu     sync.Mutex
	lines  [][]byte
	bytes  int
	closed bool
	// wake has a token if there may be lines, and done is closed when the last one has been written.
	wake, done chan struct{}
}

func newLogQueue(out io.Writer) *logQueue {
	return &logQueue{out: out, wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// Write queues a line. It never blocks or fails.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || q.bytes+len(line) > maxQueuedLogBytes {
		q.dropped.Add(1)
		return len(line), nil
	}
	q.lines = append(q.lines, append([]byte(nil), line...))
	q.bytes += len(line)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return len(line), nil
}

func (q *logQueue) take() (lines [][]byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lines, q.lines, q.bytes = q.lines, nil, 0
	return lines
}

// run writes the lines until the queue is closed. When it has caught up after a loss, it reports the loss to direct, which must write to
// the queue's destination.
func (q *logQueue) run(direct *slog.Logger) {
	defer close(q.done)
	var reported uint64
	for range q.wake {
		lines := q.take()
		var err error
		for _, line := range lines {
			if _, err = q.out.Write(line); err != nil {
				q.dropped.Add(1)
			}
		}
		if dropped := q.dropped.Load(); dropped > reported && len(lines) > 0 && err == nil && len(q.wake) == 0 {
			direct.Error("log lines were dropped, because standard error was blocked or could not be written", "lines", dropped-reported)
			reported = dropped
		}
	}
}

// close waits for the queued lines to be written, but no longer than logFlushTimeout. A blocked write cannot be interrupted, so run
// may outlast it.
func (q *logQueue) close() {
	q.mu.Lock()
	if !q.closed {
		q.closed = true
		close(q.wake)
	}
	q.mu.Unlock()
	select {
	case <-q.done:
	case <-time.After(logFlushTimeout):
	}
}

// outliveTheLogReader keeps the process running when its terminal or the reader of its log goes away, until release is called. The
// signals are caught instead of ignored, because the programs that connectors start would inherit an ignored signal.
func outliveTheLogReader() (release func()) {
	unread := make(chan os.Signal, 1)
	signal.Notify(unread, syscall.SIGPIPE, syscall.SIGHUP)
	return func() { signal.Stop(unread) }
}
