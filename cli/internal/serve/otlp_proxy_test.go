package serve

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// tunnelTo starts a proxy that requires a password and connects every tunnel to address.
func tunnelTo(t *testing.T, address string) (url string, tunnels *atomic.Int32) {
	tunnels = new(atomic.Int32)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Header.Get("Proxy-Authorization") != "Basic YTpi" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		tunnels.Add(1)
		server, err := net.Dial("tcp", address)
		if err != nil {
			t.Error(err)
			return
		}
		client, _, _ := http.NewResponseController(w).Hijack()
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		var copies sync.WaitGroup
		for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
			copies.Go(func() {
				defer to.Close()
				_, _ = io.Copy(to, from)
			})
		}
		copies.Wait()
	}))
	t.Cleanup(proxy.Close)
	return "http://a:b@" + proxy.Listener.Addr().String(), tunnels
}

func TestTracesFollowTheProxyVariablesThatAClusteredNodeHidesFromNetHTTP(t *testing.T) {
	for _, name := range []string{"HTTPS_PROXY", "https_proxy", "no_proxy"} {
		t.Setenv(name, "")
	}
	_, _ = http.ProxyFromEnvironment(httptest.NewRequest(http.MethodGet, "/", nil)) // caches the variables

	var exports atomic.Int32
	collector := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { exports.Add(1) }))
	collector.EnableHTTP2 = true
	certificate := selfSigned(t)
	collector.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	collector.StartTLS()
	defer collector.Close()
	authority := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]}), 0o600); err != nil {
		t.Fatal(err)
	}
	proxy, tunnels := tunnelTo(t, collector.Listener.Addr().String())
	// Go never proxies 127.0.0.1 or "localhost", but it compares that name case-sensitively.
	address := strings.Replace(collector.Listener.Addr().String(), "127.0.0.1", "LocalHost", 1)
	for _, c := range []struct {
		protocol, endpoint, noProxy string
		tunnels                     int32
	}{
		{protocolHTTP, "https://" + address, "", 1},
		{protocolHTTP, "https://" + address, "localhost", 0},
		{protocolGRPC, "https://" + address, "", 1},
		{protocolGRPC, address, "", 1},
		{protocolGRPC, collector.URL, "", 0},
		{protocolGRPC, collector.Listener.Addr().String(), "", 0},
	} {
		setEnvironment(t, "HTTPS_PROXY="+proxy, "NO_PROXY="+c.noProxy, "OTEL_EXPORTER_OTLP_PROTOCOL="+c.protocol,
			"OTEL_EXPORTER_OTLP_ENDPOINT="+c.endpoint, "OTEL_EXPORTER_OTLP_CERTIFICATE="+authority)
		log := exportOneSpan(t)
		if exported, tunnelled := exports.Swap(0), tunnels.Swap(0); exported != 1 || tunnelled != c.tunnels {
			t.Errorf("%+v: %d exports through %d tunnels:\n%s", c, exported, tunnelled, log)
		}
	}
}

// selfSigned returns a certificate for localhost, which that of package httptest does not cover.
func selfSigned(t *testing.T) tls.Certificate {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{"localhost"}, IPAddresses: []net.IP{{127, 0, 0, 1}}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
