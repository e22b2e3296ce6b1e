package transport

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/net/http/httpproxy"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
)

// The errors that a reverse proxy reports with a page of its own.
var (
	ErrTooLarge     = errors.New("a proxy refused the request as too large (HTTP 413); raise its limit, such as nginx's client_max_body_size")
	ErrProxyTimeout = errors.New("a proxy stopped waiting for the server (HTTP 504); " +
		"if the call needs longer, raise the proxy's timeout, such as nginx's proxy_read_timeout")
)

// proxyError explains the error page of a reverse proxy. It returns nil for responses
// that Connect interprets well enough.
func proxyError(req *http.Request, res *http.Response) error {
	switch {
	case res.StatusCode == http.StatusRequestEntityTooLarge:
		return rpcerror.Wrap(connect.CodeInvalidArgument, fmt.Errorf("%w, to at least %d bytes", ErrTooLarge, req.ContentLength))
	case res.StatusCode == http.StatusGatewayTimeout && res.Header.Get("Content-Type") != "application/json":
		return rpcerror.Wrap(connect.CodeUnavailable, ErrProxyTimeout)
	}
	return nil
}

// IsFromServer reports whether the error of the call that info describes was sent by a node. Connect makes up similar errors for the
// pages of a proxy, and for a response that it cannot read.
func IsFromServer(err error, info *connect.CallInfo) bool {
	exchange, isHTTP := info.TransportInfo.(*connecthttp.ClientInfo)
	if !isHTTP {
		return rpcerror.IsResponse(err)
	}
	status := exchange.ResponseStatus()
	return rpcerror.IsResponse(err) && status != http.StatusOK &&
		strings.HasPrefix(info.ResponseHeader().Get("Content-Type"), "application/json") &&
		!strings.HasSuffix(err.Error(), fmt.Sprintf(": %d %s", status, http.StatusText(status)))
}

// environmentProxy is like [http.ProxyFromEnvironment], but reads the variables now. The
// copy that net/http caches lacks HTTPS_PROXY in a process that runs a clustered node.
func environmentProxy() func(*http.Request) (*url.URL, error) {
	proxyFor := httpproxy.FromEnvironment().ProxyFunc()
	return func(req *http.Request) (*url.URL, error) {
		if IsLoopback(req.URL.Hostname()) { // where a token may go without TLS
			return nil, nil
		}
		return proxyFor(req.URL)
	}
}

// IsLoopback reports whether host names this machine.
func IsLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost")
}
