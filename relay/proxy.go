package relay

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
)

// proxyRouter sends each request directly or through a proxy. The two need separate
// transports, because the proxy may have a private address even if the receiver may not.
type proxyRouter struct {
	direct, proxied *http.Transport
	proxyFor        func(*url.URL) (*url.URL, error)
	allowPrivate    bool
	lookup          func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

func (p *proxyRouter) RoundTrip(req *http.Request) (*http.Response, error) {
	if proxy, err := p.proxyFor(req.URL); proxy == nil && err == nil {
		return p.direct.RoundTrip(req)
	}
	return p.proxied.RoundTrip(req)
}

// checkedProxy returns the proxy for a request whose receiver is allowed. The proxy may
// pick any of the receiver's addresses, so all of them must be public.
func (p *proxyRouter) checkedProxy(req *http.Request) (*url.URL, error) {
	if p.allowPrivate {
		return p.proxyFor(req.URL)
	}
	addresses, err := p.lookup(req.Context(), "ip", req.URL.Hostname())
	if err != nil {
		return nil, fmt.Errorf("cannot check that the host is public; use --allow-private if only the proxy can resolve it: %w", err)
	}
	for _, address := range addresses {
		if !isPublic(address) {
			return nil, notPublic(address.Unmap())
		}
	}
	return p.proxyFor(req.URL)
}

func (p *proxyRouter) CloseIdleConnections() {
	p.direct.CloseIdleConnections()
	p.proxied.CloseIdleConnections()
}
