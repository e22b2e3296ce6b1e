package integration

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

type jwtClaims = map[string]any

// providerTraits are the ways in which OpenID Connect providers differ.
type providerTraits struct {
	// scopes are accepted besides openid, profile and email.
	scopes   []string
	claims   jwtClaims
	lifetime time.Duration
	// isRenewable reports whether an authorization request leads to a refresh token.
	isRenewable func(url.Values) bool
	// rotates is set if a renewal returns a new refresh token, and revokes if it invalidates the old one.
	rotates, revokes bool
}

// documentedProviders has an entry for each example in the guide to single sign-on.
var documentedProviders = map[string]providerTraits{
	"Google": { // for a person who has consented before
		claims: jwtClaims{"hd": "example.com"}, lifetime: time.Hour,
		isRenewable: func(q url.Values) bool { return q.Get("access_type") == "offline" && q.Get("prompt") == "consent" },
	},
	"Microsoft Entra": {
		scopes: []string{"offline_access"}, claims: jwtClaims{"roles": []string{"Carillon.Operator"}}, lifetime: time.Hour, rotates: true,
		isRenewable: func(q url.Values) bool { return strings.Contains(q.Get("scope"), "offline_access") },
	},
	"Keycloak": { // with Revoke Refresh Token enabled
		scopes: []string{"offline_access"}, claims: jwtClaims{"groups": []string{"/sre"}}, lifetime: 5 * time.Minute, rotates: true, revokes: true,
		isRenewable: func(url.Values) bool { return true },
	},
}

// mockProvider is an OpenID Connect provider on loopback.
type mockProvider struct {
	issuer string
	key    ed25519.PrivateKey

	mu sync.Mutex
	providerTraits
	isDown bool
	// grants maps codes and refresh tokens to their authorization requests.
	grants map[string]url.Values
}

func startMockProvider(t *testing.T, path string, traits providerTraits) *mockProvider {
	p := &mockProvider{providerTraits: traits, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), grants: map[string]url.Values{}}
	server := httptest.NewUnstartedServer(http.StripPrefix(path, p))
	p.issuer = "http://" + server.Listener.Addr().String() + path
	server.Start()
	t.Cleanup(server.Close)
	return p
}

func (p *mockProvider) change(fn func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn()
}

// authorize returns the query with which the provider sends a browser back.
func (p *mockProvider) authorize(request url.Values) string {
	for scope := range strings.FieldsSeq(request.Get("scope")) {
		if !slices.Contains(append([]string{"openid", "profile", "email"}, p.scopes...), scope) {
			return "error=invalid_scope&state=" + request.Get("state")
		}
	}
	code := rand.Text()
	p.change(func() { p.grants[code] = request })
	return "code=" + code + "&state=" + request.Get("state")
}

func (p *mockProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	status, body := http.StatusOK, jwtClaims{
		"issuer": p.issuer, "jwks_uri": p.issuer + "/keys", "authorization_endpoint": p.issuer + "/auth", "token_endpoint": p.issuer + "/token",
	}
	switch r.URL.Path {
	case "/keys":
		body = jwtClaims{"keys": []jwtClaims{{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(p.key[ed25519.SeedSize:])}}}
	case "/token":
		status, body = p.token(r)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

func (p *mockProvider) token(r *http.Request) (status int, body jwtClaims) {
	grant, isRenewal := r.FormValue("code")+r.FormValue("refresh_token"), r.FormValue("grant_type") == "refresh_token"
	request := p.grants[grant]
	client, secret, _ := r.BasicAuth()
	switch {
	case p.isDown:
		return http.StatusServiceUnavailable, nil
	case request == nil || client != request.Get("client_id") || secret != "client-secret":
		return http.StatusBadRequest, jwtClaims{"error": "invalid_grant"}
	case !isRenewal || p.revokes:
		delete(p.grants, grant)
	}
	claims := jwtClaims{"iss": p.issuer, "aud": client, "sub": "ada", "exp": time.Now().Add(p.lifetime).Unix()}
	if maps.Copy(claims, p.claims); !isRenewal {
		claims["nonce"] = request.Get("nonce")
	}
	payload, _ := json.Marshal(claims)
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(payload)
	body = jwtClaims{"access_token": "unused", "token_type": "Bearer", "id_token": signed + "." + encode(ed25519.Sign(p.key, []byte(signed)))}
	if p.isRenewable(request) && (!isRenewal || p.rotates) {
		next := rand.Text()
		body["refresh_token"], p.grants[next] = next, request
	}
	return http.StatusOK, body
}
