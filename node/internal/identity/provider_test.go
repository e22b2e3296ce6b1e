package identity

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	jose "github.com/go-jose/go-jose/v4"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

type claims = map[string]any

// testIssuer is an OpenID Connect provider on loopback, and an Authenticator that trusts it.
type testIssuer struct {
	*httptest.Server
	auth    *Authenticator
	caFile  string
	key     atomic.Pointer[jose.JSONWebKey]
	down    atomic.Bool
	fetches atomic.Int32
}

func newKey(t *testing.T, id string) *jose.JSONWebKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	return &jose.JSONWebKey{Key: key, KeyID: id, Algorithm: string(jose.ES256)}
}

func startIssuer(t *testing.T, down bool) *testIssuer {
	i := &testIssuer{}
	i.key.Store(newKey(t, "first"))
	i.down.Store(down)
	i.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case i.down.Load():
			w.WriteHeader(http.StatusBadGateway)
		case r.URL.Path == "/keys":
			i.fetches.Add(1)
			_ = json.NewEncoder(w).Encode(claims{"keys": []any{claims{"kty": "future"}, i.key.Load().Public()}})
		default:
			_ = json.NewEncoder(w).Encode(claims{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys"})
		}
	}))
	t.Cleanup(i.Close)
	ca, text := filepath.Join(t.TempDir(), "ca.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: i.Certificate().Raw})
	must(t, os.WriteFile(ca, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	provider, err := NewProvider(IssuerConfig{URL: i.URL, Audience: "carillon", CAFile: ca}, quiet)
	must(t, err)
	i.caFile = ca
	runUntilCleanup(t, provider.Run)
	i.auth = &Authenticator{Store: newCluster(t, 1).open(t, 0), Admin: &AdminToken{}, Providers: Providers{provider}}
	return i
}

func (i *testIssuer) payload(changes claims) []byte {
	all := claims{"iss": i.URL, "aud": "carillon", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix(), "realm": claims{"roles": []string{"sre"}}}
	maps.Copy(all, changes)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	return encode(all)
}

func (i *testIssuer) sign(t *testing.T, key *jose.JSONWebKey, changes claims) string {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(key.Algorithm), Key: key}, nil)
	must(t, err)
	signed, err := signer.Sign(i.payload(changes))
	must(t, err)
	token, err := signed.CompactSerialize()
	must(t, err)
	return token
}

func (i *testIssuer) check(token string) error {
	_, err := i.auth.Authenticate(withBearer(token))
	return err
}

func TestInvalidJWTsAreRejected(t *testing.T) {
	t.Parallel()
	i := startIssuer(t, false)
	key, base := i.key.Load(), base64.RawURLEncoding.EncodeToString
	symmetric := &jose.JSONWebKey{Key: encode(key.Public()), KeyID: "first", Algorithm: string(jose.HS256)}
	for name, c := range map[string]struct {
		token string
		want  error
	}{
		"valid":           {i.sign(t, key, nil), nil},
		"audience list":   {i.sign(t, key, claims{"aud": []string{"other", "carillon"}}), nil},
		"longest subject": {i.sign(t, key, claims{"sub": strings.Repeat("s", access.MaxSubjectBytes)}), nil},
		"expired":         {i.sign(t, key, claims{"exp": time.Now().Add(-time.Second).Unix()}), errJWTExpired},
		"without expiry":  {i.sign(t, key, claims{"exp": nil}), errJWTExpired},
		"not valid yet":   {i.sign(t, key, claims{"nbf": time.Now().Add(time.Hour).Unix()}), errJWTClaims},
		"wrong audience":  {i.sign(t, key, claims{"aud": "other"}), errJWTClaims},
		"no audience":     {i.sign(t, key, claims{"aud": nil}), errJWTClaims},
		"wrong issuer":    {i.sign(t, key, claims{"iss": i.URL + "/other"}), errJWTClaims},
		"no subject":      {i.sign(t, key, claims{"sub": nil}), errJWTSubject},
		"long subject":    {i.sign(t, key, claims{"sub": strings.Repeat("s", access.MaxSubjectBytes+1)}), errJWTSubject},
		"wrong key":       {i.sign(t, newKey(t, "first"), nil), errJWTSignature},
		"unsigned":        {base([]byte(`{"alg":"none"}`)) + "." + base(i.payload(nil)) + ".", errJWTMalformed},
		"symmetric":       {i.sign(t, symmetric, nil), errJWTMalformed},
		"not a JWT":       {"a.b.c", errJWTMalformed},
	} {
		for range 2 { // the second time from the cache
			if err := i.check(c.token); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		}
	}
}

func TestBindingsApplyAtOnceToACachedJWT(t *testing.T) {
	t.Parallel()
	i := startIssuer(t, false)
	request := withBearer(i.sign(t, i.key.Load(), nil))
	wantGrants := func(n int) {
		t.Helper()
		if principal, err := i.auth.Authenticate(request); err != nil || principal.Name != "oidc:ann" || len(principal.Grants) != n {
			t.Fatalf("got %+v, %v, want %d grants", principal, err, n)
		}
	}
	wantGrants(0)
	must(t, i.auth.PutBinding(t.Context(), access.Binding{Name: "sre", Claim: "realm.roles", Value: "sre", Grants: viewing}))
	must(t, i.auth.PutBinding(t.Context(), access.Binding{Name: "ann", Claim: "sub", Value: "ann", Grants: viewing}))
	must(t, i.auth.PutBinding(t.Context(), access.Binding{Name: "bob", Claim: "sub", Value: "bob", Grants: viewing}))
	wantGrants(2)
	must(t, i.auth.DeleteBinding(t.Context(), "sre"))
	wantGrants(1)
}

func TestAProviderOutageIsRetryableAndKeepsKnownKeys(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	i := startIssuer(t, true)
	token := i.sign(t, i.key.Load(), nil)
	if err := i.check(token); !errors.Is(err, access.ErrUnverifiable) {
		t.Fatalf("before discovery: %v", err)
	}
	i.down.Store(false)
	must(t, i.check(token))
	i.down.Store(true)
	if err := i.check(i.sign(t, newKey(t, "unknown"), nil)); !errors.Is(err, access.ErrUnverifiable) {
		t.Fatalf("an unknown key during an outage: %v", err)
	}
	must(t, i.check(i.sign(t, i.key.Load(), claims{"sub": "bob"})))
}

func TestKeysRotateAndUnknownKeysCauseFewFetches(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	began, i := time.Now(), startIssuer(t, false)
	old := i.sign(t, i.key.Load(), nil)
	must(t, i.check(old))
	i.key.Store(newKey(t, "second"))
	must(t, i.check(i.sign(t, i.key.Load(), nil)))
	var callers sync.WaitGroup
	for range 50 {
		callers.Go(func() {
			if err := i.check(old); !errors.Is(err, errJWTSignature) {
				t.Errorf("a cached JWT with a withdrawn key: %v", err)
			}
		})
	}
	callers.Wait()
	if got, most := int(i.fetches.Load()), 1+int(time.Since(began)/minFetchInterval); got > most {
		t.Errorf("the keys were fetched %d times, want at most %d", got, most)
	}
}

func TestTheJWTCacheIsBoundedAndForgetsExpiredTokens(t *testing.T) {
	var cache jwtCache
	now, hash := time.Now(), access.Hash{}
	for n := range maxCachedJWTs + 1 {
		hash = access.HashOf(fmt.Sprint(n))
		cache.put(hash, &verifiedJWT{expires: now.Add(time.Second)})
	}
	if len(cache.byHash) > maxCachedJWTs || cache.get(hash, now) == nil || cache.get(hash, now.Add(time.Second)) != nil {
		t.Errorf("the cache has %d entries, or ignores their expiry", len(cache.byHash))
	}
}

func TestTheIssuerNeedsHTTPSExceptOnLoopback(t *testing.T) {
	for issuer, ok := range map[string]bool{
		"https://login.example.com/realm": true, "http://127.0.0.1:1": true, "http://[::1]:1": true, "http://localhost:1": true,
		"http://login.example.com": false, "login.example.com": false, "https://user:marker@login.example.com": false,
	} {
		if _, err := NewProvider(IssuerConfig{URL: issuer, Audience: "carillon"}, quiet); (err == nil) != ok || strings.Contains(fmt.Sprint(err), "marker") {
			t.Errorf("%s: %v", issuer, err)
		}
	}
	// Without an inner transport, no request can be sent. This is the check that redirects and jwks_uri go through.
	if _, err := (guardedTransport{}).RoundTrip(&http.Request{URL: &url.URL{Scheme: "http", Host: "keys.invalid"}}); err == nil {
		t.Error("keys may be fetched over http")
	}
}

func TestTheProvidersResponsesAreLimited(t *testing.T) {
	key := string(encode(newKey(t, "k").Public()))
	for n, ok := range map[int]bool{maxIssuerKeys: true, maxIssuerKeys + 1: false} {
		if _, err := parseKeys([]byte(`{"keys":[` + strings.Repeat(key+",", n-1) + key + `]}`)); (err == nil) != ok {
			t.Errorf("%d keys: %v", n, err)
		}
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(make([]byte, maxDocumentBytes+len(r.URL.RawQuery)))
	}))
	defer server.Close()
	i, err := newIssuer(IssuerConfig{URL: server.URL, Audience: "carillon"})
	must(t, err)
	for query, ok := range map[string]bool{"": true, "?x": false} {
		if _, err := i.get(t.Context(), server.URL+query); (err == nil) != ok {
			t.Errorf("%q: %v", query, err)
		}
	}
}
