package web

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/peer"
)

var discard = slog.New(slog.DiscardHandler)

// must fails the test by a panic, so that it can wrap a call in an expression.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// writeFiles writes a server certificate and its authority into dir.
func writeFiles(dir string, authority *certs.Authority, name string) CertificateFiles {
	files, pair := filesIn(dir), must(authority.Server(time.Hour, name, "127.0.0.1"))
	check(os.MkdirAll(dir, 0o700))
	for path, content := range map[string][]byte{files.Cert: pair.Cert, files.Key: pair.Key, files.ClientCA: authority.Cert} {
		check(os.WriteFile(path, content, 0o600))
	}
	return files
}

func filesIn(dir string) CertificateFiles {
	return CertificateFiles{Cert: filepath.Join(dir, "tls.crt"), Key: filepath.Join(dir, "tls.key"), ClientCA: filepath.Join(dir, "ca.crt")}
}

// describe responds with the service's name, the protocol and the caller's verified name.
func describe(service string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := "anonymous"
		if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
			name = r.TLS.VerifiedChains[0][0].Subject.CommonName
		}
		fmt.Fprint(w, service, " ", r.Proto, " ", name)
	})
}

// servePort serves callers until the test ends, and returns the address. With node, it shares the port with the peer services.
func servePort(t *testing.T, c *Certificates, allowPlain bool, limit int, node *peer.Credentials) string {
	front := must(Listen("127.0.0.1:0", discard))
	ctx, stop := context.WithCancel(context.Background())
	var group errgroup.Group
	t.Cleanup(func() {
		stop()
		if err := group.Wait(); err != nil {
			t.Error(err)
		}
	})
	callers := front.Listener()
	if node != nil {
		mux := must(peer.NewMux(peer.MuxConfig{Listener: callers, TLS: node, PublicTLS: c != nil, Logger: discard}))
		for _, proto := range []string{peer.ProtoFrames, peer.ProtoBulk} {
			mux.Handle(proto, func(conn net.Conn) { _, _ = io.WriteString(conn, "peers") })
		}
		group.Go(func() error { return mux.Run(ctx) })
		group.Go(func() error {
			_ = http.Serve(mux.Cluster(), describe("peers")) // it ends with the mux
			return nil
		})
		callers = mux.Public()
	}
	front.Limit(callers, limit)
	if c != nil {
		front.UseTLS(c, allowPlain)
	}
	group.Go(func() error { return front.Serve(ctx, describe("api"), time.Second) })
	return callers.Addr().String()
}

// fetch returns the body of a response, or the error.
func fetch(url string, config *tls.Config, http2 bool) string {
	transport := &http.Transport{TLSClientConfig: config.Clone(), Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetHTTP2(http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	defer transport.CloseIdleConnections()
	res, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get(url)
	if err != nil {
		return "error: " + err.Error()
	}
	defer res.Body.Close()
	return string(must(io.ReadAll(res.Body)))
}

// presenting returns a client that sends cert whichever authorities the server asks for, and accepts any server.
func presenting(cert tls.Certificate) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
	}
}

func nodeCredentials() (*peer.Credentials, *tls.Config) {
	secret := must(peer.ParseSecret([]byte("the cluster's secret")))
	node := must(peer.NewCredentials(secret, "store", peer.Failover{}, func(peer.Failover, bool) {}))
	return node, node.HTTPClient().Transport.(*http.Transport).TLSClientConfig
}

func TestClientCertificatesAreOptionalAndVerified(t *testing.T) {
	authority := must(certs.NewAuthority())
	c := must(LoadCertificates(writeFiles(t.TempDir(), authority, "server"), discard))
	node, asNode := nodeCredentials()
	for _, node := range []*peer.Credentials{nil, node} {
		url := "https://" + servePort(t, c, false, 16, node)
		for proto, http2 := range map[string]bool{"HTTP/1.1": false, "HTTP/2.0": true} {
			for name, test := range map[string]struct {
				config *tls.Config
				want   string
			}{
				"none":            {&tls.Config{RootCAs: authority.Pool()}, "api " + proto + " anonymous"},
				"valid":           {presenting(must(must(authority.Client(time.Hour, "worker")).TLS())), "api " + proto + " worker"},
				"expired":         {presenting(must(must(authority.Client(-time.Minute, "worker")).TLS())), "error: "},
				"a server's":      {presenting(must(must(authority.Server(time.Hour, "worker")).TLS())), "error: "},
				"other authority": {presenting(must(must(must(certs.NewAuthority()).Client(time.Hour, "worker")).TLS())), "error: "},
				"a node's":        {presenting(asNode.Certificates[0]), "error: "},
			} {
				if got := fetch(url, test.config, http2); !strings.HasPrefix(got, test.want) {
					t.Errorf("certificate %s, shared port %t: got %q, want %q", name, node != nil, got, test.want)
				}
			}
		}
	}
}

func TestCallersNeverReachThePeerServices(t *testing.T) {
	authority := must(certs.NewAuthority())
	node, asNode := nodeCredentials()
	reachesPeers := func(addr string, cert tls.Certificate, serverName, proto string) bool {
		config := presenting(cert)
		config.ServerName, config.NextProtos = serverName, strings.Fields(proto)
		if proto == "h2" {
			return strings.HasPrefix(fetch("https://"+addr, config, true), "peers")
		}
		conn, err := tls.Dial("tcp", addr, config)
		if err != nil {
			return false
		}
		defer conn.Close()
		if !strings.HasPrefix(conn.ConnectionState().NegotiatedProtocol, "carillon") {
			_, _ = io.WriteString(conn, "GET /members HTTP/1.0\r\n\r\n")
		}
		response, _ := io.ReadAll(conn) // a refusal is an error
		return strings.Contains(string(response), "peers")
	}
	for _, c := range []*Certificates{nil, must(LoadCertificates(writeFiles(t.TempDir(), authority, "server"), discard))} {
		addr := servePort(t, c, true, 16, node)
		for _, proto := range []string{"", "h2", "http/1.1", peer.ProtoFrames, peer.ProtoBulk} {
			if !reachesPeers(addr, asNode.Certificates[0], peer.ServerName, proto) {
				t.Errorf("a node was refused with protocol %q", proto)
			}
			for _, serverName := range []string{"", "server", peer.ServerName, "CARILLON-NODE", peer.ServerName + "."} {
				for i, cert := range []tls.Certificate{{}, must(must(authority.Client(time.Hour, peer.ServerName)).TLS())} {
					if reachesPeers(addr, cert, serverName, proto) {
						t.Errorf("caller %d reached the peer services with name %q and protocol %q", i, serverName, proto)
					}
				}
			}
		}
	}
}

func TestNodeWithoutCertificateTurnsCallersAway(t *testing.T) {
	node, _ := nodeCredentials()
	shared := servePort(t, nil, false, 16, node)
	for _, addr := range []string{shared, servePort(t, nil, false, 16, nil)} {
		if got := fetch("https://"+addr, &tls.Config{}, false); !strings.Contains(got, http.ErrSchemeMismatch.Error()) {
			t.Errorf("a caller got %q", got)
		}
	}
}

func TestPlainHTTPGetsOnlyHealthChecksUnlessAllowed(t *testing.T) {
	c := must(LoadCertificates(writeFiles(t.TempDir(), must(certs.NewAuthority()), "server"), discard))
	for _, allowPlain := range []bool{false, true} {
		addr := servePort(t, c, allowPlain, 16, nil)
		for path, served := range map[string]bool{"/healthz": true, "/readyz": true, "/metrics": allowPlain, "/v1/jobs": allowPlain} {
			for _, http2 := range []bool{false, true} {
				got := fetch("http://"+addr+path, nil, http2)
				if served && !strings.HasPrefix(got, "api ") || !served && !strings.Contains(got, "use an https:// address") {
					t.Errorf("%s, plain allowed %t: %s", path, allowPlain, got)
				}
			}
		}
	}
}

func TestSilentAndIdleTLSConnectionsGiveWay(t *testing.T) {
	testtier.Slow(t)
	authority := must(certs.NewAuthority())
	addr := servePort(t, must(LoadCertificates(writeFiles(t.TempDir(), authority, "server"), discard)), false, 1, nil)
	config := &tls.Config{RootCAs: authority.Pool()}
	silent := must(net.Dial("tcp", addr))
	defer silent.Close()
	idle := must(tls.Dial("tcp", addr, config))
	defer idle.Close()
	// After one request only the idle timeout, which is minutes away, would close it.
	must(io.WriteString(idle, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"))
	must(idle.Read(make([]byte, 1)))
	if got := fetch("https://"+addr, config, true); got != "api HTTP/2.0 anonymous" {
		t.Error(got)
	}
}

func TestChangedFilesAreReloadedUnlessUnusable(t *testing.T) {
	// As in a Kubernetes volume, the paths lead through a link that is swapped.
	dir, first, second := t.TempDir(), must(certs.NewAuthority()), must(certs.NewAuthority())
	swap := func(authority *certs.Authority, name string) {
		writeFiles(filepath.Join(dir, name), authority, name)
		check(os.Symlink(name, filepath.Join(dir, "next")))
		check(os.Rename(filepath.Join(dir, "next"), filepath.Join(dir, "data")))
	}
	swap(first, "first")
	var log strings.Builder
	files := filesIn(filepath.Join(dir, "data"))
	c := must(LoadCertificates(files, slog.New(slog.NewTextHandler(&log, nil))))
	url := "https://" + servePort(t, c, false, 16, nil)
	expect := func(when string, authority *certs.Authority, problem bool) {
		t.Helper()
		for range 3 {
			c.reload()
		}
		config := &tls.Config{RootCAs: authority.Pool(), Certificates: []tls.Certificate{must(must(authority.Client(time.Hour, "worker")).TLS())}}
		if got := fetch(url, config, true); got != "api HTTP/2.0 worker" {
			t.Errorf("%s: %s", when, got)
		}
		if got, logged := c.Problem(time.Now()), strings.Count(log.String(), "level=ERROR"); (got != "") != problem || problem && logged != 1 {
			t.Errorf("%s: the problem is %q, and %d errors were logged", when, got, logged)
		}
		log.Reset()
	}
	expect("at the start", first, false)
	swap(second, "second")
	expect("after a swap", second, false)

	third := must(first.Server(time.Hour, "127.0.0.1"))
	check(os.WriteFile(files.Cert, third.Cert, 0o600))
	expect("with the previous key", second, true)
	check(os.Remove(files.Key))
	expect("without a key", second, true)
	check(os.WriteFile(files.Key, third.Key, 0o600))
	check(os.WriteFile(files.Cert, append(third.Cert, first.Cert[:100]...), 0o600))
	expect("with half a chain", second, true)
	writeFiles(filepath.Join(dir, "data"), first, "repaired")
	expect("after the repair", first, false)
}

func TestAnOpenConnectionDoesNotOutliveItsClientAuthority(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		old, successor := must(certs.NewAuthority()), must(certs.NewAuthority())
		files := writeFiles(t.TempDir(), old, "server")
		c := must(LoadCertificates(files, discard))
		url := "https://" + servePort(t, c, false, 16, nil)
		worker := must(must(old.Client(time.Hour, "worker")).TLS())
		transport := &http.Transport{TLSClientConfig: presenting(worker), ForceAttemptHTTP2: http2}
		defer transport.CloseIdleConnections()
		expect := func(authorities, want string) {
			t.Helper()
			check(os.WriteFile(files.ClientCA, []byte(authorities), 0o600))
			c.reload()
			c.reload()
			res := must((&http.Client{Transport: transport}).Get(url))
			defer res.Body.Close()
			if got := string(must(io.ReadAll(res.Body))); !strings.Contains(got, want) {
				t.Errorf("HTTP/2 %t: got %q, want %q", http2, got, want)
			}
		}
		expect(string(old.Cert), "worker")
		expect(string(old.Cert)+string(successor.Cert), "worker")
		expect(string(successor.Cert), "no longer trusted")
	}
}

func TestCertificateIsAProblemNearItsExpiry(t *testing.T) {
	dir := certs.Directory(t.TempDir())
	// Certificates are backdated by an hour, so the second one is valid for ten.
	for lifetime, warning := range map[time.Duration]time.Duration{certs.DefaultLifetime: expiryWarning, 9 * time.Hour: time.Hour} {
		issued := must(dir.IssueServer(lifetime, "server"))
		c := must(LoadCertificates(CertificateFiles{Cert: issued.CertFile, Key: issued.KeyFile}, discard))
		for left, want := range map[time.Duration]string{
			warning + time.Second: "", warning - time.Second: "expires at", -time.Second: "expired at", 2 * lifetime: "not valid until",
		} {
			if got := c.Problem(issued.Expires.Add(-left)); (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("%s of %s left: got %q, want %q", left, lifetime, got, want)
			}
		}
	}
}
