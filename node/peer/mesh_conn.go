package peer

import (
	"context"
	"net"
	"sync/atomic"
	"time"
)

// meshConn is an outgoing connection that its Mesh can end, even while it is being dialed.
type meshConn struct {
	net.Conn
	mesh *Mesh
	addr string
	life lifetime
	// alive is cancelled by end, which does not block.
	alive context.Context
	end   context.CancelCauseFunc
	// silence doubts the path unless the peer responds in time. A starting node depends on it, since it gets no heartbeats yet.
	silence   *time.Timer
	responded atomic.Bool
}

func newMeshConn(m *Mesh, addr string, life lifetime) *meshConn {
	c := &meshConn{mesh: m, addr: addr, life: life}
	c.alive, c.end = context.WithCancelCause(context.Background())
	return c
}

func (c *meshConn) open(ctx context.Context, path Path) (err error) {
	ctx, cancel := context.WithTimeout(ctx, path.Scale(callTimeout))
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	c.silence = time.AfterFunc(path.Scale(SilenceLimit), func() { c.mesh.doubt(c.addr) })
	if c.Conn, err = c.mesh.dialPath(ctx, path, c.addr); err != nil {
		c.silence.Stop()
		c.mesh.unregister(c)
		return err
	}
	context.AfterFunc(c.alive, func() { abort(c.Conn) })
	return nil
}

func (c *meshConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.responded.Load() {
		c.responded.Store(true)
		c.silence.Stop()
		c.mesh.reached(c.addr)
	}
	if err != nil && c.alive.Err() != nil {
		err = context.Cause(c.alive)
	}
	return n, err
}

func (c *meshConn) Close() error {
	c.end(net.ErrClosed)
	abort(c.Conn)
	c.mesh.unregister(c)
	return nil
}
