// Package input opens the files and the standard input that commands read, so that no read waits forever: it ends when its context does, or
// when the source has delivered no data for too long. It also reads the configuration file of serve, and limits the width of YAML. The
// commands and package manifest call it.
//
// A Reader is for one goroutine. The operating system offers no portable way to interrupt a blocked open or read, so each runs
// in a goroutine that the caller waits for. One that has to be abandoned touches only memory of its own, and ends with the
// blocked call or with the process.
package input

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

// Stdin is the name of standard input.
const Stdin = "-"

// chunk is the most that one read takes from the source.
const chunk = 64 << 10

var (
	// ErrIdle is returned when a source has delivered nothing for the idle timeout.
	ErrIdle = errors.New("no input arrived")
	// ErrTooLong is returned by ReadAll for a source that exceeds the limit.
	ErrTooLong = errors.New("too long")
)

// Opener opens named inputs.
type Opener struct {
	// Check, if set, can refuse a file that was opened by name, before it is read.
	Check func(*os.File) error
	// Stdin is read for the name "-". Without it, "-" is an ordinary file name.
	Stdin io.Reader
	// Idle is how long a source other than a terminal may deliver nothing. Zero means no limit.
	Idle time.Duration
}

// Reader is an open input.
type Reader struct {
	// Size is the length of a regular file that was opened by name, and -1 for everything else.
	Size int64

	ctx    context.Context
	idle   time.Duration
	source io.Reader
	close  func() error
	buf    []byte
	err    error // permanent, because an abandoned read still owns buf
}

// Open opens a file, or standard input. The caller closes the Reader.
func (o Opener) Open(ctx context.Context, name string) (*Reader, error) {
	r := &Reader{Size: -1, ctx: ctx, idle: o.Idle, source: o.Stdin, close: func() error { return nil }}
	if name != Stdin || o.Stdin == nil {
		// Opening a named pipe blocks until it has a writer. A file that opens too late is closed by its finalizer.
		file, err := await(ctx, o.Idle, func() (*os.File, error) { return os.Open(name) })
		if errors.Is(err, ErrIdle) {
			return nil, fmt.Errorf("open %s: %w", name, err)
		}
		if err != nil {
			return nil, err
		}
		if o.Check != nil {
			if err := o.Check(file); err != nil {
				return nil, errors.Join(err, file.Close())
			}
		}
		r.source, r.close = file, file.Close
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			r.Size = info.Size()
		}
	}
	if IsTerminal(r.source) {
		r.idle = 0
	}
	return r, nil
}

// ReadAll reads an input of at most limit bytes.
func (o Opener) ReadAll(ctx context.Context, name string, limit int64) ([]byte, error) {
	r, err := o.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	body, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if int64(len(body)) > limit {
		return nil, fmt.Errorf("%s is %w: the limit is %d bytes", name, ErrTooLong, limit)
	}
	return body, nil
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (n int, err error) {
	if r.err != nil {
		return 0, r.err
	}
	size := min(len(p), chunk)
	if len(r.buf) < size {
		r.buf = make([]byte, size)
	}
	buf := r.buf[:size]
	n, r.err = await(r.ctx, r.idle, func() (int, error) { return r.source.Read(buf) })
	return copy(p, buf[:n]), r.err
}

// Close closes a file that was opened by name. Standard input stays open.
func (r *Reader) Close() error { return r.close() }

// await returns the result of call, unless ctx ends or a positive idle timeout passes first.
func await[T any](ctx context.Context, idle time.Duration, call func() (T, error)) (zero T, err error) {
	if ctx.Err() != nil {
		return zero, context.Cause(ctx)
	}
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := call()
		done <- result{value, err}
	}()
	var timeout <-chan time.Time
	if idle > 0 {
		timeout = time.After(idle)
	}
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	case <-timeout:
		return zero, fmt.Errorf("%w for %s", ErrIdle, idle)
	}
}

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	// File.Fd would switch a pipe to blocking mode, after which Close no longer interrupts a read.
	raw, err := f.SyscallConn()
	is := false
	return err == nil && raw.Control(func(fd uintptr) { is = term.IsTerminal(int(fd)) }) == nil && is
}
