package objstore

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"
)

// A call to a file system cannot be interrupted, and on a network volume it may never return. Each therefore runs in a goroutine of
// its own, which the caller can abandon.

const (
	// cancelGrace is how long a call may still take after its context has ended, so that a working storage is left tidy.
	cancelGrace = time.Second
	// hangTimeout leaves time to sync a large file.
	hangTimeout = 10 * time.Minute
	// maxHungCalls bounds the threads that abandoned calls occupy.
	maxHungCalls = 256
	// maxCallBytes is the most that one call reads or writes.
	maxCallBytes = 1 << 20
)

var (
	errHung = errors.New("the file system does not respond")
	// hungCalls counts the abandoned calls that have not returned.
	hungCalls atomic.Int32
)

// call is callAlways, unless ctx has already ended.
func call[T any](ctx context.Context, op func() (T, error)) (result T, err error) {
	if err := ctx.Err(); err != nil {
		return result, err
	}
	return callAlways(ctx, op)
}

// callAlways returns the result of op, or abandons it after hangTimeout or shortly after ctx has ended.
func callAlways[T any](ctx context.Context, op func() (T, error)) (none T, _ error) {
	if hungCalls.Load() >= maxHungCalls {
		return none, errHung
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = op()
		done <- err
	}()
	waiting, cancel := withGrace(ctx, hangTimeout)
	defer cancel()
	select {
	case err := <-done:
		return result, err
	case <-waiting.Done():
	}
	hungCalls.Add(1)
	go func() {
		<-done
		hungCalls.Add(-1)
	}()
	if err := ctx.Err(); err != nil {
		return none, err
	}
	return none, errHung
}

// do is call for an operation without a result.
func do(ctx context.Context, op func() error) error {
	_, err := call(ctx, func() (any, error) { return nil, op() })
	return err
}

// doAlways is callAlways for an operation without a result.
func doAlways(ctx context.Context, op func() error) error {
	_, err := callAlways(ctx, func() (any, error) { return nil, op() })
	return err
}

// withGrace returns a context that ends after timeout, or cancelGrace after ctx has ended.
func withGrace(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cancelGrace, cancel) })
	return longer, func() { stop(); cancel() }
}

// transfer reads or writes an open file through a buffer of its own, which an abandoned call may go on using.
type transfer struct {
	ctx    context.Context
	buffer []byte
	// err is the first error, after which the buffer is not used again.
	err error
}

func (t *transfer) bufferFor(p []byte) []byte {
	size := min(len(p), maxCallBytes)
	if len(t.buffer) < size {
		t.buffer = make([]byte, size)
	}
	return t.buffer[:size]
}

type fileReader struct {
	transfer
	from io.Reader
	file io.Closer
}

// Read implements io.Reader.
func (r *fileReader) Read(p []byte) (n int, _ error) {
	if r.err == nil {
		buffer := r.bufferFor(p)
		n, r.err = call(r.ctx, func() (int, error) { return r.from.Read(buffer) })
		copy(p, buffer[:n])
	}
	return n, r.err
}

// Close implements io.Closer.
func (r *fileReader) Close() error { return doAlways(r.ctx, r.file.Close) }

type fileWriter struct {
	transfer
	to io.Writer
}

// Write implements io.Writer.
func (w *fileWriter) Write(p []byte) (written int, _ error) {
	for written < len(p) && w.err == nil {
		buffer, n := w.bufferFor(p[written:]), 0
		copy(buffer, p[written:])
		n, w.err = call(w.ctx, func() (int, error) { return w.to.Write(buffer) })
		written += n
	}
	return written, w.err
}
