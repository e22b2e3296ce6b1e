package identity

import (
	"reflect"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// principal returns the caller with the given claims once b is the only binding.
func (i *testIssuer) principal(t *testing.T, b access.Binding, c claims) *access.Principal {
	t.Helper()
	b.Name, b.Grants = "only", viewing
	must(t, i.auth.PutBinding(t.Context(), b))
	principal, err := i.auth.Authenticate(withBearer(i.sign(t, i.key.Load(), c)))
	must(t, err)
	return principal
}

func TestAnUnverifiedClaimMatchesNoBinding(t *testing.T) {
	t.Parallel()
	const ada, namespaced = "ada@example.com", "https://example.com/email"
	i := startIssuer(t, false)
	for _, c := range []struct {
		claim   string
		jwt     claims
		matches bool
	}{
		{"email", claims{"email": ada, "email_verified": true}, true},
		{"email", claims{"email": ada, "email_verified": "true"}, true},
		{"email", claims{"email": ada}, true},
		{"email", claims{"email": ada, "phone_number_verified": false}, true},
		{"sub", claims{"sub": ada, "email_verified": false}, true},
		{"work_email", claims{"work_email": ada, "work_email_verified": true, "email_verified": false}, true},
		{"email", claims{"email": ada, "email_verified": false}, false},
		{"email", claims{"email": ada, "email_verified": "false"}, false},
		{"email", claims{"email": ada, "email_verified": 0}, false},
		{"email", claims{"email": ada, "email_verified": (*bool)(nil)}, false},
		{"email", claims{"email": ada, "email_verified": []bool{true}}, false},
		{"email", claims{"email": ada, "xms_edov": false}, false},
		{"emails", claims{"emails": []string{ada}, "email_verified": false}, false},
		{"user.email", claims{"user": claims{"email": ada, "email_verified": false}}, false},
		{namespaced, claims{namespaced: ada, namespaced + "_verified": false}, false},
		{namespaced, claims{namespaced: ada, "email_verified": false}, false},
		{"phone_number", claims{"phone_number": ada, "phone_number_verified": false}, false},
	} {
		if got := i.principal(t, access.Binding{Claim: c.claim, Value: ada}, c.jwt); (len(got.Grants) > 0) != c.matches {
			t.Errorf("a binding on %s gives %v the grants %v", c.claim, c.jwt, got.Grants)
		}
	}
}

func TestWordsAndPrefixesMatchOnlyOnRequest(t *testing.T) {
	t.Parallel()
	i := startIssuer(t, false)
	for _, c := range []struct {
		match   access.Match
		value   string
		claim   any
		matches bool
		hint    string
	}{
		{access.MatchExact, "jobs.read", "openid jobs.read", false, "--match word"},
		{access.MatchExact, "repo:acme/*", "repo:acme/shop", false, "--match prefix"},
		{access.MatchExact, "repo:acme/*", "repo:acme/*", true, ""},
		{access.MatchWord, "jobs.read", "openid jobs.read", true, ""},
		{access.MatchWord, "jobs.read", []string{"openid", "jobs.read"}, true, ""},
		{access.MatchWord, "jobs.read", "openid jobs.readonly", false, ""},
		{access.MatchWord, "jobs.read", "other\u00a0jobs.read", false, ""},
		{access.MatchPrefix, "repo:acme/", "repo:acme/shop", true, ""},
		{access.MatchPrefix, "repo:acme/", "repo:acme-other/repo:acme/", false, ""},
		{"from-a-later-version", "a", "a", false, ""},
	} {
		got := i.principal(t, access.Binding{Claim: "c", Value: c.value, Match: c.match}, claims{"c": c.claim})
		if hint := strings.Join(got.Hints, ""); (len(got.Grants) > 0) != c.matches || (hint == "") != (c.hint == "") || !strings.HasSuffix(hint, c.hint) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestIssuersShareNoBindingsIdentitiesOrKeys(t *testing.T) {
	t.Parallel()
	company, ci := startIssuer(t, false), startIssuer(t, false)
	extra, err := NewProvider(IssuerConfig{Name: "ci", URL: ci.URL, Audience: "carillon", CAFile: ci.caFile}, quiet)
	must(t, err)
	runUntilCleanup(t, extra.Run)
	company.auth.Providers = append(company.auth.Providers, extra)
	ci.auth = company.auth
	for issuer, want := range map[string]string{"": "oidc:ann", "ci": "oidc/ci:ann", "removed": ""} {
		granted := ""
		for _, i := range []*testIssuer{company, ci} {
			if caller := i.principal(t, access.Binding{Issuer: issuer, Claim: "sub", Value: "ann"}, nil); len(caller.Grants) > 0 {
				granted += caller.Name
			}
		}
		if granted != want {
			t.Errorf("a binding for the issuer %q applies to %q", issuer, granted)
		}
	}
	if company.check(company.sign(t, ci.key.Load(), nil)) == nil {
		t.Error("one issuer can sign for another")
	}
}

func TestABindingThatWasStoredWithoutJWTKeepsItsCondition(t *testing.T) {
	want := access.Binding{Name: "b", Claim: "sub", Value: "ann"}
	for _, stored := range [][]byte{[]byte(`{"claim":"sub","value":"ann"}`), encode(bindingRecordOf(want))} {
		s, err := newSnapshot(control.AccessRecords{Values: values{bindingPrefix + "b": stored}})
		if err != nil || !reflect.DeepEqual(s.bindings, []access.Binding{want}) {
			t.Errorf("%s is read as %+v, %v", stored, s.bindings, err)
		}
	}
}
