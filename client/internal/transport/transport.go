// Package transport carries the requests of package client to a node: it chooses the node, dials, chooses between HTTP/2 and HTTP/1.1, and
// explains the failures of TLS and of proxies. Its types are safe for concurrent use.
package transport

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"connectrpc.com/connect/v2/connecthttp"
	"go.opentelemetry.io/otel/propagation"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/base/h2conn"
)

// plainDial returns a dial function for unencrypted HTTP/2.
func plainDial(dialer *net.Dialer) dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return h2conn.Wrap(conn), nil
	}
}

// secureDial returns a dial function that fails with errNoHTTP2 unless the server
// selects HTTP/2.
func secureDial(plain *net.Dialer, config *tls.Config) dial {
	dialer := &tls.Dialer{NetDialer: plain, Config: config.Clone()}
	dialer.Config.NextProtos = []string{"h2", "http/1.1"}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err == nil && conn.(*tls.Conn).ConnectionState().NegotiatedProtocol != "h2" {
			_ = conn.Close() // nothing was written
			return nil, errNoHTTP2
		}
		return conn, err
	}
}

// newTransportOver returns a transport that uses only HTTP/2, with or without TLS. Calls
// share one connection; another is opened only when the existing ones have reached the
// server's stream limit.
func newTransportOver(plain, secure dial) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Transport{
		Protocols:      protocols,
		DialContext:    sharingFailures(plain),
		DialTLSContext: sharingFailures(secure),
		// For HTTP/2 this limits only connections with spare streams. Without it,
		// every call in an initial burst would dial.
		MaxConnsPerHost:    1,
		IdleConnTimeout:    90 * time.Second,
		DisableCompression: true,
		// Pings detect a peer that disappeared without closing the connection.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 5 * time.Second},
	}
}

type dial = func(ctx context.Context, network, address string) (net.Conn, error)

// sharingFailures makes a failed dial also fail the tries that were queued behind it.
// Otherwise they would dial one after another, and each would wait to learn that the
// node is down.
func sharingFailures(next dial) dial {
	type failure struct {
		at  time.Time
		err error
	}
	var mu sync.Mutex
	last := map[string]failure{}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		mu.Lock()
		failed, ok := last[address]
		mu.Unlock()
		if by, isTry := ctx.Value(endpointKey{}).(chosenEndpoint); ok && isTry && by.since.Before(failed.at) {
			return nil, failed.err
		}
		conn, err := next(ctx, network, address)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			last[address] = failure{time.Now(), err}
			return nil, err
		}
		delete(last, address)
		return conn, nil
	}
}

type endpointKey struct{}

// chosenEndpoint records the endpoint of a try and when the try began.
type chosenEndpoint struct {
	url   *url.URL
	since time.Time
}

// WithEndpoint returns the context of a try that begins now and goes to u.
func WithEndpoint(ctx context.Context, u *url.URL) context.Context {
	return context.WithValue(ctx, endpointKey{}, chosenEndpoint{u, time.Now()})
}

// EndpointDoer sends each request to the endpoint stored in its context, with the trace
// context and the highest failover epoch seen so far in its headers.
type EndpointDoer struct {
	Next  connecthttp.HTTPClient
	epoch routing.FailoverMemory
}

// Do implements [connecthttp.HTTPClient].
func (d *EndpointDoer) Do(req *http.Request) (*http.Response, error) {
	chosen, ok := req.Context().Value(endpointKey{}).(chosenEndpoint)
	if !ok {
		panic("client: a request without endpoint")
	}
	to := *req.URL
	to.Scheme, to.Host, to.Path = chosen.url.Scheme, chosen.url.Host, chosen.url.Path+req.URL.Path
	req.URL, req.Host = &to, chosen.url.Host
	propagation.TraceContext{}.Inject(req.Context(), propagation.HeaderCarrier(req.Header))
	d.epoch.Write(req.Header)
	res, err := d.Next.Do(req)
	if err != nil {
		return nil, err
	}
	d.epoch.Observe(res.Header)
	if err := proxyError(req, res); err != nil {
		_ = res.Body.Close() // the status says it all
		return nil, err
	}
	return res, nil
}
