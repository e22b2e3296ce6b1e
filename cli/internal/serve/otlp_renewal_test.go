package serve

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestARenewedClientCertificateIsUsed(t *testing.T) {
	t.Chdir(t.TempDir())
	authority, err := certs.NewAuthority()
	must(t, err)
	issue := func(name string) {
		pair, err := authority.Client(time.Hour, name)
		must(t, errors.Join(err, os.WriteFile("cert.pem", pair.Cert, 0o600), os.WriteFile("key.pem", pair.Key, 0o600)))
	}
	pair, err := authority.Server(time.Hour, "127.0.0.1")
	must(t, err)
	certificate, err := pair.TLS()
	must(t, errors.Join(err, os.WriteFile("ca.pem", authority.Cert, 0o600)))
	var client atomic.Value
	collector := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		client.Store(r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	collector.EnableHTTP2, collector.TLS = true, &tls.Config{Certificates: []tls.Certificate{certificate}, ClientAuth: tls.RequireAnyClientCert}
	collector.StartTLS()
	defer collector.Close()

	for _, protocol := range []string{protocolHTTP, protocolGRPC} {
		const prefix = "OTEL_EXPORTER_OTLP_"
		setEnvironment(t, prefix+"PROTOCOL="+protocol, prefix+"ENDPOINT="+collector.URL,
			prefix+"CERTIFICATE=ca.pem", prefix+"CLIENT_CERTIFICATE=cert.pem", prefix+"CLIENT_KEY=key.pem")
		issue("old")
		provider, stop, err := startTracing(t.Context(), tracedServer{}, slog.New(slog.DiscardHandler))
		must(t, err)
		issue("renewed")
		_, span := provider.Tracer("test").Start(t.Context(), "span")
		span.End()
		stop()
		if name := client.Swap(""); name != "renewed" {
			t.Errorf("%s: the client is %q", protocol, name)
		}
	}
}
