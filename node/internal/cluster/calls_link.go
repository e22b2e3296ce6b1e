package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// cancelGrace is how long a cancelled poll waits for its response.
const cancelGrace = 100 * time.Millisecond

// errNotSent means that a link takes no calls: it is not connected yet, or has been retired.
var errNotSent = errors.New("the connection takes no calls")

// link is the calling side of one connection.
type link struct {
	out *outbox
	// alive ends with the connection.
	alive context.Context
	end   context.CancelCauseFunc

	mu     sync.Mutex
	isOpen bool
	lastID uint32
	// pending holds the calls that wait for their responses.
	pending map[uint32]chan frame
	// received counts the incoming frames.
	received uint64
}

func newLink(ctx context.Context) *link {
	l := &link{out: newOutbox(), pending: map[uint32]chan frame{}}
	l.alive, l.end = context.WithCancelCause(ctx)
	return l
}

// run takes calls until the connection ends.
func (l *link) run(conn net.Conn) {
	l.mu.Lock()
	l.isOpen = true
	l.mu.Unlock()
	l.end(transfer(l.alive, conn, l.out, l.receive))
}

func (l *link) receive(f frame) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.received++
	switch response := l.pending[f.id]; {
	case f.kind == kindStopping:
		l.isOpen = false
	case f.kind == kindResponse && response != nil:
		delete(l.pending, f.id)
		response <- f
	}
	l.endIfRetired()
}

// endIfRetired closes the connection once it takes no calls and has none left. The caller must hold l.mu.
func (l *link) endIfRetired() {
	if !l.isOpen && len(l.pending) == 0 {
		l.end(net.ErrClosed)
	}
}

// call sends a request and waits for its response. After any error but errNotSent, the peer may have received the request.
func (l *link) call(ctx context.Context, request frame) (frame, error) {
	response := make(chan frame, 1)
	l.mu.Lock()
	if !l.isOpen || l.alive.Err() != nil {
		l.mu.Unlock()
		return frame{}, errNotSent
	}
	l.lastID++
	request.id, l.pending[l.lastID] = l.lastID, response
	received := l.received
	l.mu.Unlock()

	l.out.send(request)
	var err error
	select {
	case f := <-response:
		return f, nil
	case <-ctx.Done():
		err = ctx.Err()
		l.out.send(frame{kind: kindCancel, id: request.id})
		if request.kind == kindPoll && errors.Is(err, context.Canceled) {
			select { // Leases may be on their way, which only the caller can release now.
			case f := <-response:
				return f, nil
			case <-time.After(cancelGrace):
			}
		}
	case <-l.alive.Done():
		err = fmt.Errorf("the connection broke: %w", context.Cause(l.alive))
	}
	if l.abandon(request.id, received, errors.Is(err, context.DeadlineExceeded)); len(response) > 0 {
		return <-response, nil
	}
	return frame{}, err
}

// abandon gives up a call. If it has timed out and nothing has arrived since it began, the connection may be dead, and is retired.
func (l *link) abandon(id uint32, receivedBefore uint64, hasTimedOut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.pending, id)
	if hasTimedOut && l.received == receivedBefore {
		l.isOpen = false
	}
	l.endIfRetired()
}
