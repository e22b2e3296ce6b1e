package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// With several addresses, a connection that has been idle for pingAfter is pinged.
	// If there is no reply within pingTimeout, it is closed and its calls fail over.
	// Every idle worker pings this often.
	pingAfter   = 3 * time.Second
	pingTimeout = 2 * time.Second
	dialTimeout = 3 * time.Second
	// ProxySafeWait is below the 60 seconds after which common proxies close a quiet
	// connection.
	ProxySafeWait = 55 * time.Second
)

// errNoHTTP2 means that the server at an address speaks only HTTP/1.
var errNoHTTP2 = errors.New("the server does not support HTTP/2")

// Negotiator is the default transport. It assumes that an address speaks HTTP/2, as a
// node does, and falls back to HTTP/1.1 for one that turns out not to, such as a reverse
// proxy. It is safe for concurrent use.
type Negotiator struct {
	// Direct speaks only HTTP/2, and shares one connection between calls.
	Direct *http.Transport
	// fallback opens as many connections as HTTP/1.1 needs, and uses forward proxies.
	fallback *http.Transport
	// origins maps a scheme and host to its *origin.
	origins sync.Map
}

// NewNegotiator returns the transport of a client with the given number of addresses.
func NewNegotiator(addresses int, config *tls.Config) *Negotiator {
	dialer := &net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}
	direct := newTransportOver(plainDial(dialer), secureDial(dialer, config))
	if addresses > 1 {
		direct.HTTP2.SendPingTimeout, direct.HTTP2.PingTimeout = pingAfter, pingTimeout
	}
	return &Negotiator{Direct: direct, fallback: &http.Transport{
		Proxy: environmentProxy(), OnProxyConnectResponse: checkTunnel,
		DialContext: dialer.DialContext, TLSClientConfig: config.Clone(), TLSHandshakeTimeout: 10 * time.Second,
		ForceAttemptHTTP2: true, HTTP2: direct.HTTP2, DisableCompression: true,
		MaxIdleConnsPerHost: 64, IdleConnTimeout: ProxySafeWait,
	}}
}

func checkTunnel(_ context.Context, proxy *url.URL, req *http.Request, res *http.Response) error {
	if res.StatusCode == http.StatusOK {
		return nil
	}
	return &net.OpError{Op: "proxyconnect", Net: "tcp", Err: fmt.Errorf(
		"the proxy %s responded to a request for %s with %s; check HTTPS_PROXY and NO_PROXY", proxy.Host, req.Host, res.Status)}
}

// RoundTrip implements [http.RoundTripper].
func (n *Negotiator) RoundTrip(req *http.Request) (*http.Response, error) {
	stored, _ := n.origins.LoadOrStore([2]string{req.URL.Scheme, req.URL.Host}, new(origin))
	o := stored.(*origin)
	if proxy, err := n.fallback.Proxy(req); proxy != nil || err != nil || o.needsHTTP1.Load() {
		return n.fallback.RoundTrip(req)
	}
	res, err := n.Direct.RoundTrip(req)
	if err == nil {
		o.spokeHTTP2.Store(true)
		return res, nil
	}
	// A broken connection to a known node is an ordinary failure. Only the next one is
	// diagnosed, in case a proxy has taken the node's place.
	if req.URL.Scheme == "http" && req.Context().Err() == nil && !IsDialError(err) && o.isUnproven(req) {
		err = cmp.Or(o.diagnose(req.Context(), n.Direct.DialContext, req.URL), err)
	}
	if !errors.Is(err, errNoHTTP2) {
		return nil, err
	}
	// The server cannot have understood the request, so any call may be sent again.
	o.needsHTTP1.Store(true)
	again := req.Clone(req.Context())
	if req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	return n.fallback.RoundTrip(again)
}

// CloseIdleConnections makes later requests connect again.
func (n *Negotiator) CloseIdleConnections() {
	n.Direct.CloseIdleConnections()
	n.fallback.CloseIdleConnections()
}

// origin is what is known about the protocol at one address.
type origin struct {
	needsHTTP1, spokeHTTP2 atomic.Bool

	mu sync.Mutex
	// brokeAt is when HTTP/2 last stopped working.
	brokeAt     time.Time
	diagnosedAt time.Time
	diagnosis   error
}

// isUnproven records a failed request, and reports whether HTTP/2 has not worked at any
// time since it was sent.
func (o *origin) isUnproven(req *http.Request) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.spokeHTTP2.Swap(false) {
		o.brokeAt = time.Now()
	}
	chosen, _ := req.Context().Value(endpointKey{}).(chosenEndpoint)
	return chosen.since.After(o.brokeAt)
}

// diagnose finds out why unencrypted HTTP/2 failed, without sending a request. It returns
// errServerUsesTLS, errNoHTTP2, or nil if the server may just be restarting. Calls that
// fail together share one result.
func (o *origin) diagnose(ctx context.Context, open dial, u *url.URL) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.diagnosedAt) < time.Second {
		return o.diagnosis
	}
	passes := func(test func(net.Conn) bool) bool {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := open(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80")))
		if err != nil {
			return false
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // ends the test
		return test(conn)
	}
	var found error
	switch {
	case passes(func(conn net.Conn) bool { return speaksTLS(conn, u.Hostname()) }):
		found = errServerUsesTLS
	case passes(rejectsHTTP2):
		found = errNoHTTP2
	}
	if ctx.Err() == nil {
		o.diagnosedAt, o.diagnosis = time.Now(), found
	}
	return found
}

func speaksTLS(conn net.Conn, name string) bool {
	var unverified *tls.CertificateVerificationError
	err := tls.Client(conn, &tls.Config{ServerName: name}).Handshake()
	return err == nil || errors.As(err, &unverified)
}

// rejectsHTTP2 reports whether the server replies to the HTTP/2 connection preface with
// something other than a frame. A first frame is short, so its length starts with a zero.
func rejectsHTTP2(conn net.Conn) bool {
	if _, err := io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"); err != nil {
		return false
	}
	var first [1]byte
	_, err := io.ReadFull(conn, first[:])
	return err == nil && first[0] != 0
}
