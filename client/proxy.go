package client

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"connectrpc.com/connect"
	"golang.org/x/net/http/httpproxy"
)

var (
	errTooLarge     = errors.New("a proxy refused the request as too large (HTTP 413); raise its limit, such as nginx's client_max_body_size")
	errProxyTimeout = errors.New("a proxy stopped waiting for the server (HTTP 504); " +
		"if the call needs longer, raise the proxy's timeout, such as nginx's proxy_read_timeout")
)

// proxyError explains the error page of a reverse proxy. It returns nil for responses
// that Connect interprets well enough.
func proxyError(req *http.Request, res *http.Response) error {
	switch {
	case res.StatusCode == http.StatusRequestEntityTooLarge:
		return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("%w, to at least %d bytes", errTooLarge, req.ContentLength))
	case res.StatusCode == http.StatusGatewayTimeout && res.Header.Get("Content-Type") != "application/json":
		return connect.NewError(connect.CodeUnavailable, errProxyTimeout)
	}
	return nil
}

// environmentProxy is like [http.ProxyFromEnvironment], but reads the variables now. The
// copy that net/http caches lacks HTTPS_PROXY in a process that runs a clustered node.
func environmentProxy() func(*http.Request) (*url.URL, error) {
	proxyFor := httpproxy.FromEnvironment().ProxyFunc()
	return func(req *http.Request) (*url.URL, error) {
		if isLoopback(req.URL.Hostname()) { // where a token may go without TLS
			return nil, nil
		}
		return proxyFor(req.URL)
	}
}
