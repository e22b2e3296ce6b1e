package relay

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"

	"golang.org/x/net/http/httpproxy"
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

// warnIfProxied logs that checkedProxy cannot guarantee a public address, if a proxy applies to receiver.
func warnIfProxied(log *slog.Logger, receiver *url.URL) {
	if proxy, err := httpproxy.FromEnvironment().ProxyFunc()(receiver); err == nil && proxy != nil {
		log.Warn("the proxy resolves host names again after the private address check; "+
			"block private destinations at the proxy, or list the host in NO_PROXY", "proxy", proxy.Host)
	}
}

func (p *proxyRouter) CloseIdleConnections() {
	p.direct.CloseIdleConnections()
	p.proxied.CloseIdleConnections()
}
