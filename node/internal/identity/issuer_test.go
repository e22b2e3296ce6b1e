package identity

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

func fileWith(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

func TestTheIssuersAuthoritiesAreReloaded(t *testing.T) {
	t.Parallel()
	authority, err := certs.NewAuthority()
	must(t, err)
	unrelated, err := authority.Server(time.Hour, "127.0.0.1")
	must(t, err)
	i, ca := startIssuer(t, false), fileWith(t, unrelated.Cert)
	p, err := NewProvider(IssuerConfig{URL: i.URL, Audience: "carillon", CAFile: ca}, quiet)
	must(t, err)
	right, err := os.ReadFile(i.caFile)
	must(t, err)
	for step, c := range []struct {
		content   []byte
		isTrusted bool
	}{{unrelated.Cert, false}, {right, true}, {[]byte("half written"), true}, {unrelated.Cert, false}} {
		must(t, os.WriteFile(ca, c.content, 0o600))
		if got := p.fetch(t.Context()); got != c.isTrusted {
			t.Errorf("step %d: the fetch succeeds: %t", step, got)
		}
	}
}

func TestCallsToTheIssuerFollowTheProxyVariables(t *testing.T) {
	var target atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target.Store(r.Method + " " + r.Host)
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	for name, value := range map[string]string{"HTTPS_PROXY": proxy.URL, "https_proxy": proxy.URL, "NO_PROXY": "", "no_proxy": ""} {
		t.Setenv(name, value)
	}
	p, err := NewProvider(IssuerConfig{URL: "https://issuer.invalid", Audience: "carillon"}, quiet)
	must(t, err)
	if p.fetch(t.Context()); target.Load() != "CONNECT issuer.invalid:443" {
		t.Errorf("the proxy received %v", target.Load())
	}
}

func TestTheTokenForTheIssuerIsReloadedAndSentNowhereElse(t *testing.T) {
	t.Parallel()
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("another server received the token")
		}
		_, _ = w.Write([]byte(`{"keys":[]}`))
	}))
	defer bucket.Close()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer new":
			w.WriteHeader(http.StatusForbidden)
		case r.URL.Path == "/moved":
			http.Redirect(w, r, bucket.URL, http.StatusFound)
		default:
			_, _ = w.Write(encode(claims{"issuer": "http://" + r.Host, "jwks_uri": bucket.URL}))
		}
	}))
	defer server.Close()
	for _, cfg := range []IssuerConfig{{URL: server.URL}, {URL: "kubernetes", JWKS: server.URL + "/moved"}} {
		cfg.Audience, cfg.TokenFile = "carillon", fileWith(t, []byte("old"))
		i, err := newIssuer(cfg)
		must(t, err)
		if _, err := i.fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "oidc-token-file") {
			t.Errorf("with a refused token: %v", err)
		}
		must(t, os.WriteFile(cfg.TokenFile, []byte("\ufeffnew\r\n"), 0o600))
		_, err = i.fetch(t.Context())
		must(t, err)
	}
}

func TestKeysFromAFileNeedNoIssuerAndAreReloaded(t *testing.T) {
	t.Parallel()
	i, second := startIssuer(t, true), newKey(t, "second")
	path := fileWith(t, encode(claims{"keys": []any{i.key.Load().Public()}}))
	p, err := NewProvider(IssuerConfig{URL: i.URL, Audience: "carillon", JWKS: path}, quiet)
	must(t, err)
	i.auth.Providers = Providers{p}
	p.fetch(t.Context())
	must(t, i.check(i.sign(t, i.key.Load(), nil)))
	for _, content := range [][]byte{encode(claims{"keys": []any{second.Public()}}), []byte("half written")} {
		must(t, os.WriteFile(path, content, 0o600))
		p.fetch(t.Context())
		must(t, i.check(i.sign(t, second, nil)))
	}
}

func TestAnIssuersFilesAreCheckedAtTheStart(t *testing.T) {
	padded := func(size int) string {
		return fileWith(t, []byte(`{"keys":[]}`+strings.Repeat(" ", size-len(`{"keys":[]}`))))
	}
	for want, cfg := range map[string]IssuerConfig{
		"":                            {JWKS: padded(maxDocumentBytes), TokenFile: padded(maxBearerBytes)},
		"oidc-jwks":                   {JWKS: padded(maxDocumentBytes + 1)},
		"oidc-token-file":             {TokenFile: padded(maxBearerBytes + 1)},
		"oidc-client-secret-file":     {ClientSecretFile: fileWith(t, []byte("two\nlines"))},
		"oidc-extra-issuer: ci: jwks": {Name: "ci", JWKS: "http://keys.invalid"},
	} {
		cfg.URL, cfg.Audience = "https://issuer.invalid", "carillon"
		if _, err := newIssuer(cfg); (err == nil) != (want == "") || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
