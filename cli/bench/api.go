package bench

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

// api is a set of connections to the server under test. Producers, workers and probes each have their own, so that they do not
// queue behind each other's HTTP/2 frames. It is safe for concurrent use.
type api struct {
	transport *http.Transport
	// direct sends a request to the node that its URL names.
	direct  *caller
	access  carillonv1connect.AccessServiceClient
	jobs    carillonv1connect.JobServiceClient
	workers carillonv1connect.WorkerServiceClient
	queues  carillonv1connect.QueueServiceClient
	cluster carillonv1connect.ClusterServiceClient
}

// newAPI returns an api with one HTTP/2 connection to each of e's nodes. Connections are opened on first use, and calls go to
// the nodes in round-robin order.
func newAPI(e endpoint) *api {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP2(true)
	return newAPIOver(e, &http.Transport{
		Protocols: &protocols,
		// A response with 1,000 leases is about 300 KiB. Large frames save one system call per 16 KiB.
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: 1 << 20},
	})
}

// newPlainAPI returns an api with the given number of HTTP/1.1 keep-alive connections per node, like a Connect client with Go's
// default transport. A single small call costs 10% less CPU than over HTTP/2.
func newPlainAPI(e endpoint, connections int) *api {
	return newAPIOver(e, &http.Transport{MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections})
}

func newAPIOver(e endpoint, transport *http.Transport) *api {
	transport.DisableCompression = true
	transport.TLSClientConfig = e.tls.Clone()
	transport.DialContext = e.dial
	base := e.bases[0]
	httpClient := e.newCaller(newRotation(transport, e.bases))
	client := connect.NewClient(connecthttp.NewTransport(httpClient, base,
		connecthttp.WithCodecs(codec.Proto{}),
		// Payloads are random and travel over loopback, so compression would only measure gzip.
		connecthttp.WithCompressors(),
		connecthttp.WithReadMaxBytes(64<<20),
	))
	return &api{
		transport: transport,
		direct:    e.newCaller(transport),
		access:    carillonv1connect.NewAccessServiceClient(client),
		jobs:      carillonv1connect.NewJobServiceClient(client),
		workers:   carillonv1connect.NewWorkerServiceClient(client),
		queues:    carillonv1connect.NewQueueServiceClient(client),
		cluster:   carillonv1connect.NewClusterServiceClient(client),
	}
}

// rotation is an http.RoundTripper that distributes requests over the nodes in round-robin order.
type rotation struct {
	next  http.RoundTripper
	hosts []*url.URL
	turn  atomic.Uint64
}

func newRotation(next http.RoundTripper, bases []string) http.RoundTripper {
	if len(bases) == 1 {
		return next
	}
	s := &rotation{next: next}
	for _, base := range bases {
		host, err := url.Parse(base)
		if err != nil {
			panic(fmt.Sprintf("bench: node %q: %v", base, err)) // checked by parseTargets
		}
		s.hosts = append(s.hosts, host)
	}
	return s
}

func (s *rotation) RoundTrip(req *http.Request) (*http.Response, error) {
	host := s.hosts[s.turn.Add(1)%uint64(len(s.hosts))]
	to := *req.URL
	to.Scheme, to.Host = host.Scheme, host.Host
	sent := *req
	sent.URL, sent.Host = &to, ""
	return s.next.RoundTrip(&sent)
}

// parseTargets converts a comma-separated list of URLs or host:port addresses to URLs. The latter get the given scheme.
func parseTargets(text, scheme string) ([]string, error) {
	var bases []string
	for _, base := range strings.Split(text, ",") {
		if base = strings.TrimSpace(base); !strings.Contains(base, "://") {
			base = scheme + "://" + base
		}
		u, err := url.Parse(base)
		if err != nil || u.Host == "" {
			return nil, fmt.Errorf("%q is not a URL or host:port", base)
		}
		bases = append(bases, strings.TrimSuffix(base, "/"))
	}
	return bases, nil
}

// close drops the connection.
func (a *api) close() { a.transport.CloseIdleConnections() }
