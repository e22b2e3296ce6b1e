package node

import (
	"fmt"
	"strings"
	"testing"
)

func TestOIDCSettingsMustFitTogether(t *testing.T) {
	named := func(name string) []ExtraIssuer { return []ExtraIssuer{{Name: name, URL: "u"}} }
	for want, s := range map[string]Security{
		"<nil>":                       {OIDCExtraIssuers: named(strings.Repeat("a", 32))},
		"1 to 32":                     {OIDCExtraIssuers: named(strings.Repeat("a", 33))},
		`the name "a:b"`:              {OIDCExtraIssuers: named("a:b")},
		"a has the same":              {OIDCIssuer: "u", OIDCAudience: "a", OIDCExtraIssuers: named("a")},
		"b has the same":              {OIDCExtraIssuers: append(named("b"), ExtraIssuer{Name: "b", URL: "v"})},
		"oidc-issuer: is required":    {OIDCJWKS: "keys.json"},
		"oidc-client-id: is required": {OIDCScopes: []string{"groups"}},
		"console-url: is required":    {OIDCIssuer: "u", OIDCAudience: "a", OIDCClientID: "c"},
		"console-url: must be":        {ConsoleURL: "jobs.example.com"},
	} {
		if err := s.validateOIDC(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestAnExtraIssuerIsParsedStrictly(t *testing.T) {
	for text, want := range map[string]string{
		"name=n url=u\n audience=a jwks=j?p=1 ca=c token-file=t": "{n u a j?p=1 c t} <nil>",
		"name=n,url=u,audience=a":                                "separated by spaces",
		"name=n url=u aud=a":                                     `unknown key "aud"`,
		"name=n url=u url=v":                                     "exactly one value",
	} {
		if got := fmt.Sprint(ParseExtraIssuer(text)); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
