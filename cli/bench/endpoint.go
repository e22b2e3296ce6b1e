package bench

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// endpoint says where the nodes under test are, and which credentials to present to them.
type endpoint struct {
	// bases are the URLs of the nodes.
	bases []string
	// tls is nil for the default settings, and token is empty for none.
	tls   *tls.Config
	token string
	dial  dialFunc
	// anyRelease is Config.AnyRelease.
	anyRelease bool
}

// dialFunc is the DialContext of an [http.Transport], where nil means TCP.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// endpoints holds an endpoint for each kind of caller. They differ only in their tokens.
type endpoints struct{ producer, worker, admin endpoint }

// sameForAll returns endpoints in which every kind of caller uses e.
func sameForAll(e endpoint) endpoints { return endpoints{producer: e, worker: e, admin: e} }

// targetEndpoint returns the endpoint of c.Target.
func targetEndpoint(c *Config) (endpoint, error) {
	scheme := "http"
	if c.TLS != nil {
		scheme = "https"
	}
	bases, err := parseTargets(c.Target, scheme)
	if err != nil {
		return endpoint{}, err
	}
	e := endpoint{bases: bases, tls: c.TLS, token: strings.TrimSpace(c.Token)}
	if c.dial != nil {
		e.dial = *c.dial
	}
	if c.Token == "" {
		return e, nil
	}
	// The Go client decides whether the token is well-formed, and whether it may be sent to these addresses.
	options := []client.Option{client.WithToken(c.Token)}
	if c.PlaintextToken {
		options = append(options, client.WithPlaintextToken())
	}
	checked, err := client.New(strings.Join(bases, ","), options...)
	if err != nil {
		return endpoint{}, err
	}
	return e, checked.Close()
}

// newClient returns a Go client with its default transport.
func (e endpoint) newClient() (*client.Client, error) {
	var options []client.Option
	if e.tls != nil {
		options = append(options, client.WithTLS(e.tls))
	}
	if e.token != "" {
		options = append(options, client.WithToken(e.token), client.WithPlaintextToken()) // targetEndpoint has checked the addresses
	}
	return client.New(strings.Join(e.bases, ","), options...)
}

// newClientTransport returns a transport that is configured like the Go client's default one.
func (e endpoint) newClientTransport() *http.Transport {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP2(true)
	return &http.Transport{
		Protocols: &protocols, MaxConnsPerHost: 1, DisableCompression: true, TLSClientConfig: e.tls.Clone(), DialContext: e.dial,
	}
}

// caller is an HTTP client that adds a token to its requests. It does not follow redirects, which could disclose the token.
type caller struct {
	client        *http.Client
	authorization []string
}

func (e endpoint) newCaller(transport http.RoundTripper) *caller {
	if e.anyRelease {
		transport = launch.AnyRelease{Next: transport}
	}
	c := &caller{client: &http.Client{
		Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if e.token != "" {
		c.authorization = []string{"Bearer " + e.token}
	}
	return c
}

func (c *caller) Do(req *http.Request) (*http.Response, error) {
	if c.authorization != nil {
		req.Header["Authorization"] = c.authorization
	}
	return c.client.Do(req)
}
