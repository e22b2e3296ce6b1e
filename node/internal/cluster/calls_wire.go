package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"time"
)

// The calls files carry forwarded commands and polls between nodes on a connection of their own. Nearly every job needs such calls once
// shards have several leaders, and as HTTP requests they cost more than the work that they ask for. Here, concurrent calls to one peer
// share their writes and reads.
//
// The calls mean what they do over HTTP, which still serves them whenever there is no such connection. The callPool and the callServer are
// safe for concurrent use.

const (
	// headerBytes is the size of a frame's kind, id, argument and body length, which are big-endian.
	headerBytes  = 1 + 4 + 4 + 4
	maxBodyBytes = 128 << 20
	bufferBytes  = 64 << 10
	writeTimeout = 10 * time.Second
)

// kind is the type of a frame. The numbers are part of the protocol, and unknown ones are ignored.
type kind byte

const (
	// In a request, the argument is the timeout in milliseconds.
	kindPropose kind = 1
	kindPoll    kind = 2
	// In a response, the argument is 0, or else a Connect code whose message is the body.
	kindResponse kind = 3
	// kindCancel says that the caller has left. The call still gets a response.
	kindCancel kind = 4
	// kindStopping asks the caller to begin no more calls.
	kindStopping kind = 5
)

type frame struct {
	kind         kind
	id, argument uint32
	body         []byte
}

func (f frame) appendTo(b []byte) []byte {
	b = append(b, byte(f.kind))
	for _, n := range [...]uint32{f.id, f.argument, uint32(len(f.body))} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return append(b, f.body...)
}

func readFrame(r io.Reader) (frame, error) {
	var h [headerBytes]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return frame{}, err
	}
	size := binary.BigEndian.Uint32(h[9:])
	if size > maxBodyBytes {
		return frame{}, fmt.Errorf("a frame has %d bytes; at most %d are allowed", size, maxBodyBytes)
	}
	f := frame{kind(h[0]), binary.BigEndian.Uint32(h[1:]), binary.BigEndian.Uint32(h[5:]), make([]byte, size)}
	_, err := io.ReadFull(r, f.body)
	return f, err
}

// outbox collects the frames for a connection's next write. The router's limit on the calls to a peer bounds it.
type outbox struct {
	wake chan struct{}

	mu      sync.Mutex
	encoded []byte
}

func newOutbox() *outbox { return &outbox{wake: make(chan struct{}, 1)} }

// send queues a frame without blocking.
func (o *outbox) send(f frame) {
	o.mu.Lock()
	o.encoded = f.appendTo(o.encoded)
	o.mu.Unlock()
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// take returns the queued frames, and reuses the previous result unless it is large.
func (o *outbox) take(used []byte) (taken []byte) {
	if cap(used) > 16*bufferBytes {
		used = nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	taken, o.encoded = o.encoded, used[:0]
	return taken
}

// writeTo writes frames until a write fails or ctx ends.
func (o *outbox) writeTo(ctx context.Context, conn net.Conn) {
	var batch []byte
	for {
		select {
		case <-o.wake:
		case <-ctx.Done():
			return
		}
		// Frames come in groups: the two calls of an exchange, and the responses to all calls of a log entry. Yield, so that the
		// goroutines that are ready to add theirs share this write.
		runtime.Gosched()
		if batch = o.take(batch); len(batch) == 0 {
			continue
		}
		_ = conn.SetWriteDeadline(time.Now().Add(writeTimeout)) // the write fails too if this does
		if _, err := conn.Write(batch); err != nil {
			return
		}
	}
}

// transfer sends the frames of out and passes incoming ones to receive, until ctx ends or the connection fails. It closes conn.
func transfer(ctx context.Context, conn net.Conn, out *outbox, receive func(frame)) error {
	ctx, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	writer.Go(func() {
		defer stop()
		out.writeTo(ctx, conn)
	})
	for r := bufio.NewReaderSize(conn, bufferBytes); ; {
		f, err := readFrame(r)
		if err != nil {
			return err
		}
		receive(f)
	}
}
