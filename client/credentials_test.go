package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func checked[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// headerServer responds to every call with an empty message, and keeps the last Authorization header.
type headerServer struct {
	*httptest.Server
	authorization atomic.Value
}

// startHeaderServer starts a server, which uses TLS if config is not nil.
func startHeaderServer(t *testing.T, config *tls.Config) *headerServer {
	s := new(headerServer)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.authorization.Store(r.Header.Get("Authorization"))
		w.Header().Set("Content-Type", "application/proto")
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	if s.TLS, s.EnableHTTP2 = config, true; config != nil {
		s.StartTLS()
	} else {
		s.Config.Protocols = new(http.Protocols)
		s.Config.Protocols.SetHTTP1(true)
		s.Config.Protocols.SetUnencryptedHTTP2(true)
		s.Start()
	}
	t.Cleanup(s.Close)
	return s
}

func (s *headerServer) host() string { return s.Listener.Addr().String() }

func serverTLS(ca *certs.Authority, host string) *tls.Config {
	pair := checked(ca.Server(time.Hour, host))
	return &tls.Config{Certificates: []tls.Certificate{checked(tls.X509KeyPair(pair.Cert, pair.Key))}}
}

func callOnce(t *testing.T, address string, opts ...client.Option) error {
	c := checked(client.New(address, opts...))
	defer c.Close()
	_, err := c.GetClock(t.Context(), &carillonv1.GetClockRequest{})
	return err
}

func TestAnAddressWithoutASchemeUsesTLSWhenItIsConfigured(t *testing.T) {
	ca := checked(certs.NewAuthority())
	s, misnamed := startHeaderServer(t, serverTLS(ca, "127.0.0.1")), startHeaderServer(t, serverTLS(ca, "other.test"))
	err := callOnce(t, misnamed.host()+","+s.host(), client.WithTLS(&tls.Config{RootCAs: ca.Pool()}), client.WithToken(" secret\n"))
	if err != nil || s.authorization.Load() != "Bearer secret" || misnamed.authorization.Load() != nil {
		t.Errorf("error %v, headers %v and %v", err, s.authorization.Load(), misnamed.authorization.Load())
	}
}

func TestTLSMistakesAreExplainedAndNotRetried(t *testing.T) {
	ca := checked(certs.NewAuthority())
	trusting := client.WithTLS(&tls.Config{RootCAs: ca.Pool()})
	secure, plain := startHeaderServer(t, serverTLS(ca, "127.0.0.1")), startHeaderServer(t, nil)
	for _, c := range []struct {
		address string
		option  client.Option
		want    string
	}{
		{secure.URL, client.WithTLS(nil), "cannot verify the server's certificate"},
		{startHeaderServer(t, serverTLS(ca, "other.test")).URL, trusting, "127.0.0.1"},
		{plain.host(), trusting, "the server does not use TLS"},
		{secure.host(), client.WithoutMerging(), "the server uses TLS"},
	} {
		var retries strings.Builder
		logger := slog.New(slog.NewTextHandler(&retries, &slog.HandlerOptions{Level: slog.LevelDebug}))
		err := callOnce(t, c.address, c.option, client.WithLogger(logger))
		if !errors.Is(err, client.ErrTLS) || !strings.Contains(err.Error(), c.want) || retries.Len() > 0 {
			t.Errorf("got %v, want %q without retries\n%s", err, c.want, &retries)
		}
	}
	demanding := serverTLS(ca, "127.0.0.1")
	demanding.ClientAuth = tls.RequireAnyClientCert
	if err := callOnce(t, startHeaderServer(t, demanding).URL, trusting); !errors.Is(err, client.ErrTLS) {
		t.Errorf("without a client certificate: %v", err)
	}
	c := checked(client.New(secure.URL))
	defer c.Close()
	idle := func(context.Context, *client.Execution) ([]byte, error) { return nil, nil }
	if err := client.NewWorker(c, client.WorkerConfig{Queues: []string{"q"}}, idle).Run(t.Context()); !errors.Is(err, client.ErrTLS) {
		t.Errorf("worker: %v", err)
	}
}

func TestATokenNeedsTLSBeyondLoopback(t *testing.T) {
	for address, refused := range map[string]bool{
		"": false, "localhost:1": false, "[::1]:1": false, "https://n1.test:1": false,
		"n1.test:1": true, "https://n1.test:1,http://192.0.2.1:1": true, "localhost.test:1": true,
	} {
		// New does not connect.
		if _, err := client.New(address, client.WithToken("secret")); errors.Is(err, client.ErrPlaintextToken) != refused {
			t.Errorf("%q: %v", address, err)
		}
		if _, err := client.New(address, client.WithToken("secret"), client.WithPlaintextToken()); err != nil {
			t.Errorf("%q with WithPlaintextToken: %v", address, err)
		}
	}
}

func TestATokenDoesNotFollowARedirect(t *testing.T) {
	target := startHeaderServer(t, nil)
	front := httptest.NewServer(http.RedirectHandler(target.URL, http.StatusTemporaryRedirect))
	defer front.Close()
	err := callOnce(t, front.URL, client.WithToken("secret"), client.WithTransport(front.Client()))
	if err == nil || !strings.Contains(err.Error(), "redirect") || target.authorization.Load() != nil {
		t.Errorf("error %v, header at the target %v", err, target.authorization.Load())
	}
}

func TestATokenFileIsReadAgainWhenItChanges(t *testing.T) {
	s, path := startHeaderServer(t, nil), filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		if err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path)); err != nil {
			t.Fatal(err)
		}
	}
	write("first")
	c := checked(client.New(s.URL, client.WithTokenFile(path)))
	defer c.Close()
	for _, step := range [][2]string{
		{"\uFEFFsecond\r\n", "second"}, {"", "second"}, {"\xff\xfea\x00b\x00\n\x00", "ab"}, {"\xfe\xff\x00c\x00d", "cd"},
		{"full" + strings.Repeat(" ", 64<<10-4), "full"}, {"over" + strings.Repeat(" ", 64<<10-3), "full"},
	} {
		write(step[0])
		checked(c.GetClock(t.Context(), &carillonv1.GetClockRequest{}))
		if got := s.authorization.Load(); got != "Bearer "+step[1] {
			t.Errorf("after %.20q the header is %q", step[0], got)
		}
	}
}

func TestBadTokensAreRefusedWithoutBeingQuoted(t *testing.T) {
	for _, option := range []client.Option{
		client.WithToken(""), client.WithToken("Bearer MARKER"), client.WithToken("MARKER\nMARKER"), client.WithTokenFile("crl_MARKER"),
		client.WithTokenFile(t.TempDir()), client.WithTokenSource(nil),
	} {
		if _, err := client.New("", option); err == nil || strings.Contains(err.Error(), "MARKER") {
			t.Errorf("got %v", err)
		}
	}
	down := errors.New("the provider is down")
	err := callOnce(t, startHeaderServer(t, nil).URL, client.WithTokenSource(func(context.Context) (string, error) { return "", down }))
	if !errors.Is(err, client.ErrUnauthenticated) || !errors.Is(err, down) {
		t.Errorf("failing source: %v", err)
	}
}

func TestAWorkerKeepsItsResultWhileItsCredentialsAreRefused(t *testing.T) {
	for _, code := range []connect.Code{connect.CodeUnauthenticated, connect.CodePermissionDenied} {
		in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
			c, err := client.New("", client.WithTransport(s), client.WithToken("token"))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			var refusing atomic.Bool
			s.Before(func(context.Context, faulty.Call) error {
				if refusing.Load() {
					return faulty.Fail(code, "refused")
				}
				return nil
			})
			id := create(t, c, client.Job{Lease: time.Hour})
			var logged strings.Builder
			config := client.WorkerConfig{Wait: time.Second, Logger: slog.New(slog.NewTextHandler(&logged, nil))}
			stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) {
				refusing.Store(true)
				return []byte("kept"), nil
			})
			time.Sleep(90 * time.Second)
			refusing.Store(false)
			if e := until(t, s, id, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED); e.GetAttempt() != 1 || string(e.GetResult()) != "kept" {
				t.Errorf("%s: %v", code, e)
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			stop()
			if text := logged.String(); strings.Count(text, "claim denied") != 2 || !strings.Contains(text, "claims are succeeding again") {
				t.Errorf("%s: want one denial a minute and a recovery:\n%s", code, text)
			}
		})
	}
}
