package identity

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/oauth2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

func TestARefreshTokenIsKeptIfItsCookieFits(t *testing.T) {
	for _, c := range []struct {
		idToken, renewal int
		scope            string
		isKept           bool
	}{
		{1500, 750, "email", true}, {1500, 751, "email", false}, {1500, 751, "offline_access", true},
		{proxyTokenBytes + 1, access.MaxRenewalBytes, "email", true}, {1500, access.MaxRenewalBytes + 1, "offline_access", false},
	} {
		p, err := NewProvider(IssuerConfig{URL: "http://127.0.0.1", Audience: "carillon", Scopes: []string{c.scope}}, quiet)
		must(t, err)
		if got := (SignIn{p}).renewal(strings.Repeat("i", c.idToken), "ann", strings.Repeat("r", c.renewal-len("ann\n"))); (got != "") != c.isKept {
			t.Errorf("%+v: kept %d bytes", c, len(got))
		}
	}
}

func TestARenewalRepeatsTheScopesUnlessTheProviderRefusesThem(t *testing.T) {
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if scope := r.FormValue("scope"); strings.Contains(scope, "ungranted") {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"error": "invalid_scope"}`)
		} else {
			fmt.Fprintf(w, `{"access_token": "%s:%s"}`, r.FormValue("grant_type"), scope)
		}
	}))
	defer provider.Close()
	for scope, want := range map[string]string{"email": "refresh_token:openid email", "ungranted": "refresh_token:"} {
		config := &oauth2.Config{Scopes: []string{"openid", scope}, Endpoint: oauth2.Endpoint{TokenURL: provider.URL, AuthStyle: oauth2.AuthStyleInParams}}
		token, err := redeemRefreshToken(t.Context(), config, "kept")
		if err != nil || token.AccessToken != want || token.RefreshToken != "kept" {
			t.Errorf("%s: got %+v, %v", scope, token, err)
		}
	}
}

func TestOnlyARefusalOfTheRenewalItselfEndsASession(t *testing.T) {
	s := SignIn{Provider: &Provider{issuer: &issuer{}, logger: quiet}}
	for _, c := range []struct {
		status   int
		code     string
		isOutage bool
	}{
		{http.StatusBadRequest, "invalid_grant", false},
		{http.StatusUnauthorized, "invalid_client", false},
		{http.StatusTooManyRequests, "too_many_requests", true},
		{http.StatusTooManyRequests, "invalid_grant", true},
		{http.StatusRequestTimeout, "timeout", true},
		{http.StatusBadRequest, "temporarily_unavailable", true},
		{http.StatusServiceUnavailable, "invalid_grant", true},
		{http.StatusForbidden, "", true},
	} {
		err := s.explain("renewal", &oauth2.RetrieveError{Response: &http.Response{StatusCode: c.status}, ErrorCode: c.code})
		if errors.Is(err, access.ErrUnverifiable) != c.isOutage {
			t.Errorf("%d %s: got %v", c.status, c.code, err)
		}
	}
}

func TestAnAuthorizationParameterCannotReplaceThoseOfTheFlow(t *testing.T) {
	for param, want := range map[string]string{"prompt": "NAME=VALUE", "=x": "NAME=VALUE", "state=x": "oidc-param: state cannot be set"} {
		_, err := NewProvider(IssuerConfig{URL: "http://127.0.0.1", Audience: "carillon", Params: []string{param}}, quiet)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", param, err, want)
		}
	}
}
