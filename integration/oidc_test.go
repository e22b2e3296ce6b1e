package integration

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestProblemsWithIssuersBindingsAndTokensAreVisible(t *testing.T) {
	parallel(t)
	issuer := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(issuer.Close)
	f := startSecuredFleet(t, "--shards", "1", "--oidc-issuer", issuer.URL, "--oidc-audience", "carillon")
	for condition, want := range map[string]string{
		`"claim":"scope","value":"jobs.read"`:                              "--match word",
		`"jwt":{"claim":"sub","value":"ann","issuer":"ci"}`:                "binding_issuer_unknown",
		`"jwt":{"claim":"sub","match":"CLAIM_MATCH_PREFIX"}`:               "needs a claim and a value",
		`"jwt":{"claim":"scope","value":"a b","match":"CLAIM_MATCH_WORD"}`: "single word",
		`"claim":"sub","value":"ann","jwt":{"issuer":"ci"}`:                "cannot be combined",
	} {
		if _, body := f.send(f.nodes[0], "root", "PUT /v1/bindings/b", `{`+condition+`,"grants":[{"role":"ROLE_ADMIN"}]}`); !strings.Contains(body, want) {
			t.Errorf("%s: got %s, want %q", condition, body, want)
		}
	}
	for condition, want := range map[string]string{
		`"claim":"sub","value":"repo:acme/*"`:                                      "--match prefix",
		`"certificate":"*.example.com"`:                                            "not a wildcard",
		`"jwt":{"claim":"sub","value":"repo:*:ref:","match":"CLAIM_MATCH_PREFIX"}`: "not a wildcard",
		`"jwt":{"claim":"scope","value":"jobs.*","match":"CLAIM_MATCH_WORD"}`:      "not a wildcard",
		`"jwt":{"claim":"sub","value":"repo:acme","match":"CLAIM_MATCH_PREFIX"}`:   "repo:acme-other",
	} {
		status, body := f.send(f.nodes[0], "root", "PUT /v1/bindings/b", `{`+condition+`,"grants":[{"role":"ROLE_ADMIN"}]}`)
		if status != http.StatusBadRequest || !strings.Contains(body, want) {
			t.Errorf("%s: got %d %s, want a refusal with %q", condition, status, body, want)
		}
	}
	f.must("root", "PUT /v1/bindings/ci",
		`{"jwt":{"claim":"sub","value":"repo:acme/","match":"CLAIM_MATCH_PREFIX"},"grants":[{"role":"ROLE_ADMIN"}]}`, nil)
	f.addCaller("etl", callerGrants["viewer"])
	metrics := f.must("root", "GET /metrics", "", nil)
	for _, series := range []string{`carillon_oidc_issuer_up{issuer="` + issuer.URL + `"} 0`, `carillon_token_expiry_timestamp_seconds{token="etl"}`} {
		if !strings.Contains(metrics, series) {
			t.Fatalf("the metrics lack %s", series)
		}
	}
	f.await(f.nodes[0], "root", "GET /v1/cluster", http.StatusOK, `"oidc-issuer"`)
	f.await(f.nodes[0], "root", "GET /v1/audit", http.StatusOK, `issuer=\"ci\" claim=\"sub\"`)
}
