package client

import (
	"bytes"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxPiece limits the text that is added at once, because the lines that remain in the log share its memory.
const maxPiece = 32 << 10

// captureWriter splits a stream of bytes into the lines of a capturedLog. It is safe for concurrent use, and never fails.
type captureWriter struct {
	// Log may be nil, which discards everything.
	Log    *capturedLog
	Stream carillonv1.LogStream

	mu sync.Mutex
	// partial is the start of a line whose end has not been written.
	partial []byte
}

// Write implements io.Writer.
func (w *captureWriter) Write(p []byte) (int, error) {
	if w.Log == nil {
		return len(p), nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for piece := range slices.Chunk(p, maxPiece) {
		w.partial = append(w.partial, piece...)
		if end := bytes.LastIndexByte(w.partial, '\n'); end >= 0 {
			w.emit(end, 1)
		}
		for len(w.partial) > attemptlog.MaxLineBytes {
			w.emit(cutPoint(w.partial), 0)
		}
	}
	return len(p), nil
}

// Close adds the last line if it has no line break.
func (w *captureWriter) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.partial) > 0 {
		w.emit(len(w.partial), 0)
	}
	return nil
}

// emit moves the first n bytes to the log, and drops the skip bytes after them.
func (w *captureWriter) emit(n, skip int) {
	w.Log.add(lineAt(carillonv1.LogLevel_LOG_LEVEL_UNSPECIFIED, w.Stream), string(w.partial[:n]))
	w.partial = slices.Delete(w.partial, 0, n+skip)
}
