package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
)

// newTransport returns a transport that uses only HTTP/2, with or without TLS. Calls
// share one connection; another is opened only when the existing ones have reached the
// server's stream limit.
func newTransport(addresses int, config *tls.Config) *http.Transport {
	plain := &net.Dialer{Timeout: 3 * time.Second, KeepAlive: 15 * time.Second}
	t := newTransportOver(plain.DialContext, secureDial(plain, config))
	if addresses > 1 {
		t.HTTP2.SendPingTimeout, t.HTTP2.PingTimeout = pingAfter, pingTimeout
	}
	return t
}

func secureDial(plain *net.Dialer, config *tls.Config) dial {
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	return (&tls.Dialer{NetDialer: plain, Config: config}).DialContext
}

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

// endpoints tracks which of a cluster's addresses is in use. The client uses one until
// it is unavailable and then moves to the next. After a failover it periodically
// probes the first address and switches back if it responds; otherwise a rolling
// restart would leave all clients on the same node. It is safe for concurrent use.
type endpoints struct {
	urls []*url.URL
	used atomic.Uint32

	mu sync.Mutex
	// nextProbe is when the first endpoint is probed next, and returnedAt is when the
	// client last switched back to it. If it fails again soon after that, probeDelay
	// grows.
	nextProbe, returnedAt time.Time
	probeDelay            time.Duration
	// suspicions has one channel per endpoint, which is closed and replaced when a try
	// there gets no response.
	suspicions []chan struct{}
}

// After a failover, the first endpoint is probed every minProbeDelay. The delay
// doubles, up to maxProbeDelay, each time the endpoint fails again within
// maxProbeDelay of the client's return to it.
const (
	minProbeDelay = 30 * time.Second
	maxProbeDelay = 5 * time.Minute
)

// parseEndpoints parses a list of addresses. Those without a scheme get the given one.
func parseEndpoints(address, scheme string) (*endpoints, error) {
	if strings.TrimSpace(address) == "" {
		address = strings.TrimPrefix(DefaultAddress, "http://")
	}
	e := new(endpoints)
	for part := range strings.SplitSeq(address, ",") {
		part = strings.TrimSpace(part)
		if !strings.Contains(part, "://") {
			part = scheme + "://" + part
		}
		u, err := url.Parse(part)
		if err != nil {
			return nil, fmt.Errorf("parse address: %w", err)
		}
		if u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
			return nil, fmt.Errorf("parse address %q: want host:port or http(s)://host:port", part)
		}
		u.Path = strings.TrimSuffix(u.Path, "/")
		e.urls, e.suspicions = append(e.urls, u), append(e.suspicions, make(chan struct{}))
	}
	return e, nil
}

// current returns the index of the endpoint in use.
func (e *endpoints) current() uint32 { return e.used.Load() }

// probeIsDue reports whether the caller should probe the first endpoint now. If so, it
// schedules the next probe, so that only one caller gets true.
func (e *endpoints) probeIsDue(now time.Time) bool {
	if e.current() == 0 {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Before(e.nextProbe) {
		return false
	}
	e.nextProbe = now.Add(e.probeDelay)
	return true
}

// goBack switches back to the first endpoint after a successful probe.
func (e *endpoints) goBack(now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.used.Store(0)
	e.returnedAt = now
}

// leave fails over from the endpoint at index, unless another call already did.
func (e *endpoints) leave(index uint32, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.used.CompareAndSwap(index, (index+1)%uint32(len(e.urls))) || index != 0 {
		return
	}
	if e.probeDelay = min(2*e.probeDelay, maxProbeDelay); e.probeDelay == 0 || now.Sub(e.returnedAt) > maxProbeDelay {
		e.probeDelay = minProbeDelay
	}
	e.nextProbe = now.Add(e.probeDelay)
}

// suspect signals that a try at the endpoint at index got no response.
func (e *endpoints) suspect(index uint32) {
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.suspicions[index])
	e.suspicions[index] = make(chan struct{})
}

// nextSuspicion returns a channel that the next call of suspect for index closes.
func (e *endpoints) nextSuspicion(index uint32) <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.suspicions[index]
}

type endpointKey struct{}

// chosenEndpoint records the endpoint of a try and when the try began.
type chosenEndpoint struct {
	url   *url.URL
	since time.Time
}

func withEndpoint(ctx context.Context, u *url.URL) context.Context {
	return context.WithValue(ctx, endpointKey{}, chosenEndpoint{u, time.Now()})
}

// endpointDoer sends each request to the endpoint stored in its context.
type endpointDoer struct{ next connect.HTTPClient }

func (d *endpointDoer) Do(req *http.Request) (*http.Response, error) {
	chosen, ok := req.Context().Value(endpointKey{}).(chosenEndpoint)
	if !ok {
		panic("client: a request without endpoint")
	}
	to := *req.URL
	to.Scheme, to.Host, to.Path = chosen.url.Scheme, chosen.url.Host, chosen.url.Path+req.URL.Path
	req.URL, req.Host = &to, chosen.url.Host
	propagate(req)
	return d.next.Do(req)
}
