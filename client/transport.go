package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
)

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

// endpoints tracks which of a cluster's addresses is in use. The client uses one until
// it is unavailable and then moves to the next. After a failover it periodically
// probes the first address and switches back if it is healthy; otherwise a rolling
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
	// avoidUntil holds, for each endpoint, the time until which failovers skip it.
	avoidUntil []time.Time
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
		e.urls, e.avoidUntil = append(e.urls, u), append(e.avoidUntil, time.Time{})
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

// after returns the other endpoints, starting with the one that follows index.
func (e *endpoints) after(index uint32) []uint32 {
	others := make([]uint32, len(e.urls)-1)
	for i := range others {
		others[i] = (index + 1 + uint32(i)) % uint32(len(e.urls))
	}
	return others
}

// avoid makes failovers skip an unreachable or isolated endpoint for a while. Otherwise
// the election that follows its loss would send the client around the list and back to it.
func (e *endpoints) avoid(index uint32, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.avoidUntil[index] = now.Add(avoidFor)
}

// successor returns the next endpoint that is not avoided, which may be index itself. If
// all are avoided, they take turns.
func (e *endpoints) successor(index uint32, now time.Time) uint32 {
	e.mu.Lock()
	defer e.mu.Unlock()
	candidates := append(e.after(index), index)
	return candidates[max(0, slices.IndexFunc(candidates, func(i uint32) bool { return !now.Before(e.avoidUntil[i]) }))]
}

// leave fails over from the endpoint at index, unless another call already did.
func (e *endpoints) leave(index uint32, now time.Time) { e.move(index, e.successor(index, now), now) }

// move switches to another endpoint, if from is still in use.
func (e *endpoints) move(from, to uint32, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if from == to || !e.used.CompareAndSwap(from, to) || from != 0 {
		return
	}
	if e.probeDelay = min(2*e.probeDelay, maxProbeDelay); e.probeDelay == 0 || now.Sub(e.returnedAt) > maxProbeDelay {
		e.probeDelay = minProbeDelay
	}
	e.nextProbe = now.Add(e.probeDelay)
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
	res, err := d.next.Do(req)
	if err != nil {
		return nil, err
	}
	if err := proxyError(req, res); err != nil {
		_ = res.Body.Close() // the status says it all
		return nil, err
	}
	return res, nil
}
