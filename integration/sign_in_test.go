package integration

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// singleSignOn is a cluster that is configured as the guide says, its provider, and a browser.
type singleSignOn struct {
	*visitor
	fleet    *securedFleet
	provider *mockProvider
}

func startSingleSignOn(t *testing.T, section string) singleSignOn {
	const page = "../docs/guides/single-sign-on.md"
	guide, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	common, example := regexp.MustCompile("```yaml\n([^`]+)").FindSubmatch(guide)[1], fences(t, page, section, 2)
	issuer := regexp.MustCompile(`oidc-issuer: https://[^/\s]+(\S*)`).FindStringSubmatch(example[0].text)
	provider, dir := startMockProvider(t, issuer[1], documentedProviders[section]), t.TempDir()
	config := strings.NewReplacer(issuer[0], "oidc-issuer: "+provider.issuer, "/etc/carillon", dir).Replace(string(common) + example[0].text)
	for name, text := range map[string]string{"config.yaml": config, "client-secret": "client-secret"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := startSecuredFleet(t, "--shards", "1", "--config", filepath.Join(dir, "config.yaml"))
	f.adminCLI(strings.Fields(strings.ReplaceAll(example[1].text, "'", ""))[1:]...)
	f.adminCLI("bindings", "put", "by-group", "--claim", "groups", "--value", "object-id", "--role", "admin")
	f.addCaller("later", callerGrants["viewer"]) // a node that knows this token also knows the bindings
	return singleSignOn{newVisitor(f), f, provider}
}

func (s singleSignOn) signIn(extraScope string, status int, text string) {
	s.t.Helper()
	address, err := s.expect(s.fleet.nodes[0], "/console/oidc-start", nil, http.StatusSeeOther, s.provider.issuer).Location()
	if err != nil {
		s.t.Fatal(err)
	}
	request := address.Query()
	request.Set("scope", request.Get("scope")+" "+extraScope)
	s.expect(s.fleet.nodes[1], "/console/oidc-callback?"+s.provider.authorize(request), nil, status, text)
}

// visitLater opens a page after the browser has dropped the cookie of the expired ID token.
func (s singleSignOn) visitLater(node, status int, text string) {
	s.t.Helper()
	console := &url.URL{Scheme: "https", Host: s.fleet.nodes[node].addr, Path: "/console/"}
	for _, c := range s.http.Jar.Cookies(console) {
		if strings.HasPrefix(c.Name, "carillon_session") {
			s.http.Jar.SetCookies(console, []*http.Cookie{{Name: c.Name, MaxAge: -1}})
		}
	}
	s.expect(s.fleet.nodes[node], "/console/search", nil, status, text)
}

func TestTheSingleSignOnExamplesSignInAndRenewOnAnyNode(t *testing.T) {
	parallel(t)
	for section := range documentedProviders {
		t.Run(section, func(t *testing.T) {
			s := startSingleSignOn(t, section)
			p := s.provider
			s.signIn("groups", http.StatusUnauthorized, "check --oidc-scope")
			s.signIn("", http.StatusSeeOther, "./")
			p.change(func() { p.isDown = true })
			s.visitLater(0, http.StatusServiceUnavailable, "cannot be renewed now")
			p.change(func() { p.isDown = false })
			for node := range s.fleet.nodes {
				s.visitLater(node, http.StatusOK, "oidc:ada")
			}
			s.expect(s.fleet.nodes[0], "/console/sign-out", url.Values{"form_token": {s.formToken}}, http.StatusSeeOther, "sign-in")
			s.visitLater(0, http.StatusSeeOther, "sign-in")

			for _, end := range []func(){func() { clear(p.grants) }, func() { p.claims = jwtClaims{"sub": "someone else"} }} {
				s.signIn("", http.StatusSeeOther, "./")
				p.change(end)
				s.visitLater(2, http.StatusSeeOther, "sign-in")
			}
			sources := jwtClaims{"src1": jwtClaims{"endpoint": p.issuer + "/groups"}}
			for _, overage := range []jwtClaims{{"_claim_names": jwtClaims{"groups": "src1"}, "_claim_sources": sources}, {"hasgroups": true}} {
				p.change(func() { p.claims = overage })
				s.signIn("", http.StatusForbidden, "group overage")
			}
		})
	}
}
