package httpserver

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

const (
	// minRate is the rate, in bytes per second, at which a caller must send a body and read a response.
	minRate = 64 << 10
	// readAllowance and writeAllowance are how far a caller may fall behind minRate. Writes get more because the kernel
	// reports their progress in large steps.
	readAllowance  = 10 * time.Second
	writeAllowance = 30 * time.Second
	// writeChunk is the most that is written at once, so that a large response shows progress.
	writeChunk = 256 << 10
	// maxDrainBytes and maxDrain bound what is read of a body after its response; see Transfer.Finish.
	maxDrainBytes = 64 << 20
	maxDrain      = 10 * time.Second
)

var (
	// ErrTooSlow is the error of a Transfer whose caller fell too far behind the minimum rate.
	ErrTooSlow = fmt.Errorf("the message was transferred at less than %d KiB per second for too long", minRate>>10)
	// ErrInterrupted is the error of a Transfer that was ended by Interrupt.
	ErrInterrupted = errors.New("the transfer of the message was interrupted")
)

// Transfer is the body and the response writer of one request, and cuts off a caller that is too slow with either.
//
// Each direction has an allowance of time. Waiting for the caller uses it up, and every byte transferred restores
// 1/minRate of a second, up to the initial amount. Time spent anywhere else does not count, so long polls are not affected.
//
// A timer enforces the allowance instead of the connection's deadlines, because each change of an HTTP/2 deadline is a
// message to the connection's goroutine. Errors from setting deadlines are ignored throughout: either the request is in
// memory and cannot block, or the connection is broken and fails when it is next used.
type Transfer struct {
	http.ResponseWriter
	control *http.ResponseController
	request *http.Request
	body    io.ReadCloser
	timer   *time.Timer

	// mu guards the fields below against the timer and Interrupt. Only the request's goroutine changes bodyEnded.
	mu          sync.Mutex
	read, write direction
	// waiting is the direction in which the request has been waiting for the caller since waitingSince, or nil.
	waiting      *direction
	waitingSince time.Time
	bodyEnded    bool
}

// direction is the state of reading the body or of writing the response.
type direction struct {
	allowance time.Duration
	// lag is how much of the allowance is used up.
	lag time.Duration
	// err is why the direction was cut off, or nil.
	err error
}

// NewTransfer returns the transfer of a request. The handler must read from and write to it instead of r.Body and w, and
// call Finish before it returns.
func NewTransfer(w http.ResponseWriter, r *http.Request) *Transfer {
	return &Transfer{
		ResponseWriter: w, control: http.NewResponseController(w), request: r, body: r.Body,
		bodyEnded: r.Body == nil || r.Body == http.NoBody,
		read:      direction{allowance: readAllowance}, write: direction{allowance: writeAllowance},
	}
}

// Limit serves each request through a Transfer, with a body of at most maxBodyBytes.
func Limit(next http.Handler, maxBodyBytes int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t := NewTransfer(w, r)
		limited := *r
		limited.Body = http.MaxBytesReader(t, t, maxBodyBytes)
		next.ServeHTTP(t, &limited)
		t.Finish()
	})
}

// Read reads from the request's body.
func (t *Transfer) Read(p []byte) (int, error) {
	if err := t.beginWait(&t.read); err != nil {
		return 0, err
	}
	n, err := t.body.Read(p)
	if cut := t.endWait(n, err != nil); cut != nil {
		if t.request.ProtoMajor == 1 {
			t.Header().Set("Connection", "close") // an expired read deadline cancels the context of the whole connection
		}
		return 0, cut
	}
	return n, err
}

// Close does nothing. Closing an HTTP/1 body reads the rest of it, which is left to Finish.
func (t *Transfer) Close() error { return nil }

// WriteHeader sets the response's status.
func (t *Transfer) WriteHeader(status int) {
	t.keepBodyOpen()
	t.ResponseWriter.WriteHeader(status)
}

// keepBodyOpen lets Finish read the rest of a chunked body. net/http closes such a body when it sends the response's header, unless
// that header closes the connection.
func (t *Transfer) keepBodyOpen() {
	if t.request.ProtoMajor != 1 || t.request.ContentLength >= 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.bodyEnded {
		t.Header().Set("Connection", "close")
	}
}

// Write writes to the response.
func (t *Transfer) Write(p []byte) (written int, err error) {
	t.keepBodyOpen()
	for {
		if err := t.beginWait(&t.write); err != nil {
			return written, err
		}
		n, err := t.ResponseWriter.Write(p[written:min(len(p), written+writeChunk)])
		written += n
		if cut := t.endWait(n, false); cut != nil {
			return written, cut
		}
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// FlushError sends the buffered part of the response.
func (t *Transfer) FlushError() error {
	t.keepBodyOpen()
	if err := t.beginWait(&t.write); err != nil {
		return err
	}
	err := t.control.Flush()
	if cut := t.endWait(0, false); cut != nil {
		return cut
	}
	return err
}

// Flush implements http.Flusher. An error shows at the next Write.
func (t *Transfer) Flush() { _ = t.FlushError() }

// Unwrap lets http.ResponseController reach the server's writer.
func (t *Transfer) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// Interrupt cuts the caller off if the request is waiting for it and it is at least minLag behind the minimum rate. It
// reports whether it did, and may be called from any goroutine.
func (t *Transfer) Interrupt(minLag time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting == nil || t.lag() < minLag {
		return false
	}
	t.cut(ErrInterrupted)
	return true
}

// Finish bounds what net/http does after the handler returns: it writes the buffered end of the response and, over HTTP/1,
// reads the rest of the body.
//
// Finish reads a bounded amount of that rest itself. An HTTP/1 caller may send its whole body before it looks for a
// response, and would otherwise find the connection reset instead of the reason why its request was refused.
func (t *Transfer) Finish() {
	r := t.request
	// A deadline on a closed HTTP/2 stream would start a timer that nothing stops.
	if t.write.err != nil || r.ProtoMajor == 2 && r.Context().Err() != nil {
		return
	}
	_ = t.control.SetWriteDeadline(time.Now().Add(writeAllowance))
	if r.ProtoMajor != 1 || t.bodyEnded {
		return
	}
	t.keepBodyOpen()
	_ = t.control.SetReadDeadline(time.Now().Add(maxDrain))
	// A caller that sends Expect waits to be asked for the body.
	if r.ContentLength > maxDrainBytes || r.Header.Get("Expect") != "" || t.control.Flush() != nil {
		return
	}
	if _, err := io.CopyN(io.Discard, t.body, maxDrainBytes); errors.Is(err, io.EOF) {
		_ = t.control.SetReadDeadline(time.Time{})
	}
}

// beginWait starts the clock of a direction, unless that was cut off.
func (t *Transfer) beginWait(d *direction) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d.err != nil {
		return d.err
	}
	t.waiting, t.waitingSince = d, time.Now()
	if t.timer == nil {
		t.timer = time.AfterFunc(d.allowance-d.lag, t.expire)
	} else {
		t.timer.Reset(d.allowance - d.lag)
	}
	return nil
}

// endWait stops the clock after n bytes were transferred. It returns the reason if the direction was cut off meanwhile.
func (t *Transfer) endWait(n int, bodyEnded bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
	d := t.waiting
	d.lag = max(0, t.lag()-time.Duration(n)*time.Second/minRate)
	t.waiting = nil
	t.bodyEnded = t.bodyEnded || bodyEnded || t.read.err != nil
	return d.err
}

// expire runs when the timer fires, which may be after the wait that it was set for has ended.
func (t *Transfer) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting != nil && t.lag() >= t.waiting.allowance {
		t.cut(ErrTooSlow)
	}
}

// lag is how far the caller is behind in the direction that is waited for. mu must be held.
func (t *Transfer) lag() time.Duration { return t.waiting.lag + time.Since(t.waitingSince) }

// cut ends the current wait. mu must be held, which keeps the handler from returning while its writer is used here.
func (t *Transfer) cut(reason error) {
	t.waiting.err = reason
	past := time.Unix(1, 0)
	if t.waiting == &t.write {
		_ = t.control.SetWriteDeadline(past)
	}
	// Over HTTP/1 a write may be waiting for the body as well: net/http discards that before it sends the headers.
	if t.waiting == &t.read || !t.bodyEnded {
		_ = t.control.SetReadDeadline(past)
	}
}
