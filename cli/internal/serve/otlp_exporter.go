package serve

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"golang.org/x/net/http/httpproxy"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
)

// newExporter returns an exporter that follows the proxy variables. The default of both kinds is http.ProxyFromEnvironment, which does
// not see HTTPS_PROXY in a clustered node; see package control.
func newExporter(ctx context.Context, protocol string) (sdktrace.SpanExporter, error) {
	proxyFor := httpproxy.FromEnvironment().ProxyFunc()
	forHTTP := []otlptracehttp.Option{otlptracehttp.WithProxy(func(r *http.Request) (*url.URL, error) { return proxyFor(r.URL) })}
	var forGRPC []otlptracegrpc.Option
	files := connection.Settings{
		CA: exporterSetting("CERTIFICATE").value, ClientCert: exporterSetting("CLIENT_CERTIFICATE").value, ClientKey: exporterSetting("CLIENT_KEY").value,
	}
	if connection.IsRegularFile(files.ClientCert) { // the SDK would not notice its renewal
		config, err := files.TLSConfig()
		if err != nil {
			return nil, err
		}
		forHTTP = append(forHTTP, otlptracehttp.WithTLSClientConfig(config))
		forGRPC = append(forGRPC, otlptracegrpc.WithTLSCredentials(credentials.NewTLS(config)))
	}
	if protocol == protocolHTTP {
		return otlptracehttp.New(ctx, forHTTP...)
	}
	collector, err := url.Parse(exporterSetting("ENDPOINT").value)
	if err != nil || collector.Host == "" { // the default, which is this machine
		return otlptracegrpc.New(ctx, forGRPC...)
	}
	// gRPC uses HTTPS_PROXY and port 443 with or without TLS.
	address := net.JoinHostPort(collector.Hostname(), cmp.Or(collector.Port(), "443"))
	proxy, err := proxyFor(&url.URL{Scheme: "https", Host: address})
	if err != nil || proxy == nil {
		return otlptracegrpc.New(ctx, forGRPC...)
	}
	// With passthrough, the proxy resolves the collector's name.
	return otlptracegrpc.New(ctx, append(forGRPC, otlptracegrpc.WithEndpoint("passthrough:///"+address), otlptracegrpc.WithDialOption(
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return dialThrough(ctx, proxy, address) }),
	))...)
}

// dialThrough opens a tunnel to address with a CONNECT request. gRPC has no option that names a proxy.
func dialThrough(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	dial, port := new(net.Dialer).DialContext, "80"
	if proxy.Scheme == "https" {
		dial, port = new(tls.Dialer).DialContext, "443"
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), port)))
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy: %w", err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	t := tunnel{conn, bufio.NewReader(conn)}
	if err := t.open(address, proxy.User); err != nil {
		_ = conn.Close() // it has already failed
		return nil, fmt.Errorf("connect through the proxy %s: %w", proxy.Host, err)
	}
	return t, nil
}

// tunnel is a connection through a proxy. in may hold the collector's first bytes, if they arrived with the proxy's response.
type tunnel struct {
	net.Conn
	in *bufio.Reader
}

// Read implements io.Reader.
func (t tunnel) Read(p []byte) (int, error) { return t.in.Read(p) }

func (t tunnel) open(address string, user *url.Userinfo) error {
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: address}, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := req.Write(t); err != nil {
		return err
	}
	res, err := http.ReadResponse(t.in, req)
	if err == nil && res.StatusCode != http.StatusOK {
		return fmt.Errorf("it responded with %s", res.Status)
	}
	return err
}
