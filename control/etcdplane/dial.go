package etcdplane

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"strings"
	"time"
	"unsafe"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// etcd has no option for how it connects to its peers, so this file reaches into its server. TestMembersConnectOnlyThroughDial and
// TestAllMembersMoveAtOnce fail if a version of etcd changes what it relies on.

// DialFunc opens a connection to the node at addr (host:port), on which the caller starts TLS. It must have a timeout. A nil
// DialFunc opens a TCP connection.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

func (d DialFunc) dial(ctx context.Context, addr string) (net.Conn, error) {
	if d == nil {
		return (&net.Dialer{Timeout: peerDialTimeout}).DialContext(ctx, "tcp", addr)
	}
	return d(ctx, addr)
}

func (d DialFunc) dialStream(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return streamConn{conn}, nil
}

// streamConn carries a raft stream, which has heartbeats of its own. It fails when they stop, so that the stream is opened again.
// The old connection would wait for the kernel's retransmission backoff, long after an outage has ended.
type streamConn struct{ net.Conn }

func (c streamConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(rafthttp.DefaultConnReadTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

// install makes a transport that is not in use yet connect with d.
func (d DialFunc) install(t *http.Transport) *http.Transport {
	t.Proxy = nil
	t.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return d.dial(ctx, addr) }
	return t
}

// redirectDials makes a running server connect to its peers with dial, and returns the transports that hold those connections.
// It uses RegisterProtocol, which is the one safe way to change a transport that is in use.
func redirectDials(server *etcdserver.EtcdServer, dial DialFunc) (transports []*http.Transport, err error) {
	for field, dial := range map[string]DialFunc{"peerRt": dial, "r.transport.pipelineRt": dial, "r.transport.streamRt": dial.dialStream} {
		original, err := serverField[*http.Transport](server, field)
		if err != nil {
			return nil, err
		}
		replacement := dial.install(original.Clone())
		original.RegisterProtocol("https", withoutProbes{replacement})
		transports = append(transports, replacement)
	}
	return transports, nil
}

// raftTransport returns the server's transport, which is safe for concurrent use.
func raftTransport(server *etcdserver.EtcdServer) (rafthttp.Transporter, error) {
	return serverField[rafthttp.Transporter](server, "r.transport")
}

// serverField returns an unexported field that etcd sets once, before the server starts.
func serverField[T any](server *etcdserver.EtcdServer, path string) (value T, err error) {
	missing := fmt.Errorf("this version of etcd does not have the expected field %s", path)
	v := reflect.ValueOf(server)
	for name := range strings.SplitSeq(path, ".") {
		for v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer {
			v = v.Elem()
		}
		if v.Kind() != reflect.Struct {
			return value, missing
		}
		v = v.FieldByName(name)
	}
	if !v.CanAddr() {
		return value, missing
	}
	value, ok := reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem().Interface().(T)
	if !ok {
		return value, missing
	}
	return value, nil
}

// streamGate delays etcd's raft streams until redirectDials has run. etcd starts them before it returns the server, and a stream
// keeps its first connection for as long as that lasts. The one call that a stream makes before it dials is to the logger, which
// TestEveryRaftStreamWaitsAtTheGateBeforeItDials checks.
type streamGate struct {
	zapcore.Core
	wait func()
}

// streamGateTimeout lets a start that fails stop its streams.
const streamGateTimeout = 10 * time.Second

// gateStreams returns the option for etcd's logger that delays its streams until open is closed.
func gateStreams(open <-chan struct{}) zap.Option {
	wait := func() {
		select {
		case <-open:
		case <-time.After(streamGateTimeout):
		}
	}
	return zap.WrapCore(func(core zapcore.Core) zapcore.Core { return streamGate{core, wait} })
}

func (g streamGate) Enabled(level zapcore.Level) bool {
	return level == zapcore.InfoLevel || g.Core.Enabled(level)
}

func (g streamGate) With(fields []zapcore.Field) zapcore.Core {
	return streamGate{g.Core.With(fields), g.wait}
}

func (g streamGate) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if entry.Message == "started stream reader with remote peer" {
		g.wait()
	}
	return g.Core.Check(entry, checked)
}
