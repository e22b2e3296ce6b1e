package identity

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

func TestTheAdminTokenFileMayBeSavedByAnyEditor(t *testing.T) {
	const token = "sixteen chars ü!"
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(token + "\r\n")
	must(t, err)
	path, hash := filepath.Join(t.TempDir(), "token"), access.HashOf(token)
	for _, content := range []string{token, token + "\n", "\ufeff" + token + "\r\n", utf16, "\n\t " + token + " \n\n"} {
		must(t, os.WriteFile(path, []byte(content), 0o644))
		var admin AdminToken
		if err := admin.Load(path); err != nil || !admin.matches(&hash) {
			t.Errorf("%q is not read as the token: %v", content, err)
		}
	}
	for content, want := range map[string]string{
		"marker-15-chars\n":                   "needs at least 16",
		"marker-first-line\nsecond-line":      "several lines",
		strings.Repeat("m", maxBearerBytes):   "",
		strings.Repeat("m", maxBearerBytes+1): "more than 16384 bytes",
		strings.Repeat("m", 1<<20):            "the right file",
	} {
		must(t, os.WriteFile(path, []byte(content), 0o644))
		err := new(AdminToken).Load(path)
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "marker")) {
			t.Errorf("%.20q: got %v, want %q", content, err, want)
		}
	}
}

func TestReplacingTheAdminTokenFileRotatesTheTokenAndRemovingItDisablesIt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	first, second := access.HashOf("the-first-admin-token"), access.HashOf("the-other-admin-token")
	must(t, os.WriteFile(path, []byte("the-first-admin-token"), 0o600))
	var admin AdminToken
	must(t, admin.Load(path))
	must(t, os.WriteFile(path, []byte("the-other-admin-token"), 0o600))
	if admin.reload(quiet); admin.matches(&first) || !admin.matches(&second) {
		t.Fatal("the token was not rotated")
	}
	must(t, os.Remove(path))
	if admin.reload(quiet); admin.matches(&second) {
		t.Fatal("the token works without its file")
	}
}

func TestAnEmptyAdminTokenFileDisablesTheTokenUntilItIsFilled(t *testing.T) {
	path, empty, later := filepath.Join(t.TempDir(), "token"), access.HashOf(""), access.HashOf("the-later-admin-token")
	must(t, os.WriteFile(path, []byte(" \r\n"), 0o600))
	var admin AdminToken
	must(t, admin.Load(path))
	if !admin.IsDisabled() || admin.matches(&empty) {
		t.Fatal("the token is not disabled")
	}
	must(t, os.WriteFile(path, []byte("the-later-admin-token"), 0o600))
	admin.reload(quiet)
	if !admin.matches(&later) {
		t.Fatal("the new token does not work")
	}
}

func verifiedChains(t *testing.T, name string) [][]*x509.Certificate {
	authority, err := certs.NewAuthority()
	must(t, err)
	pair, err := authority.Client(time.Hour, name)
	must(t, err)
	block, _ := pem.Decode(pair.Cert)
	leaf, err := x509.ParseCertificate(block.Bytes)
	must(t, err)
	chains, err := leaf.Verify(x509.VerifyOptions{Roots: authority.Pool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	must(t, err)
	return chains
}

func TestClientCertificatesIdentifyCallersByURIOrDNSName(t *testing.T) {
	a := &Authenticator{Store: newCluster(t, 1).open(t, 0), Admin: &AdminToken{}}
	must(t, a.PutBinding(t.Context(), access.Binding{Name: "uri", Certificate: "spiffe://example.com/mailer", Grants: viewing}))
	must(t, a.PutBinding(t.Context(), access.Binding{Name: "dns", Certificate: "Mailer.Example.com", Grants: viewing}))
	for name, grants := range map[string]int{"spiffe://example.com/mailer": 1, "mailer.example.com": 1, "other.example.com": 0} {
		principal, err := a.Authenticate(&http.Request{TLS: &tls.ConnectionState{VerifiedChains: verifiedChains(t, name)}})
		if err != nil || principal.Name != "cert:"+name || len(principal.Grants) != grants {
			t.Errorf("%s: got %+v, %v", name, principal, err)
		}
	}
	chains := verifiedChains(t, "mailer.example.com")
	if _, err := a.Authenticate(&http.Request{TLS: &tls.ConnectionState{PeerCertificates: chains[0]}}); !errors.Is(err, access.ErrNoCredentials) {
		t.Errorf("a certificate that was not verified: %v", err)
	}
	if _, err := certificatePrincipal(a.current.Load().snapshot, chains, time.Now().Add(2*time.Hour)); !errors.Is(err, errCertificateExpired) {
		t.Errorf("a certificate that expired on an open connection: %v", err)
	}
	both := withBearer("secret-of-ci")
	both.TLS = &tls.ConnectionState{VerifiedChains: chains}
	if _, err := a.Authenticate(both); !errors.Is(err, errUnknownToken) {
		t.Errorf("a wrong token with a certificate: %v", err)
	}
	createToken(t, a.Store, newToken("ci"))
	if principal, err := a.Authenticate(both); err != nil || principal.Name != "token:ci" {
		t.Errorf("a token with a certificate: %+v, %v", principal, err)
	}
}

func TestTheAuthorizationHeaderHoldsOneBearerToken(t *testing.T) {
	longest := strings.Repeat("x", maxBearerBytes)
	for _, c := range []struct {
		headers []string
		token   string
		err     error
	}{
		{nil, "", access.ErrNoCredentials},
		{[]string{"bearer  a b "}, "a b", nil},
		{[]string{"Bearer " + longest}, longest, nil},
		{[]string{"Bearer x" + longest}, "", errLongBearer},
		{[]string{"Bearer"}, "", errUnknownToken},
		{[]string{"Basic eDp5"}, "", errNotBearer},
		{[]string{"Bearer a", "Bearer b"}, "", errSeveralHeaders},
	} {
		if token, err := bearerToken(c.headers); token != c.token || !errors.Is(err, c.err) {
			t.Errorf("%.30q: got %.30q, %v", c.headers, token, err)
		}
	}
}

func FuzzAuthorizationHeader(f *testing.F) {
	a := &Authenticator{Store: newCluster(f, 1).open(f, 0), Admin: &AdminToken{}}
	createToken(f, a.Store, newToken("ci"))
	for _, seed := range []string{"Bearer secret-of-ci", "bearer  secret-of-ci\t", "Basic secret-of-ci", "Bearer a.b.c", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		principal, err := a.Authenticate(&http.Request{Header: http.Header{"Authorization": {header}}})
		fixed := []error{access.ErrNoCredentials, errNotBearer, errLongBearer, errUnknownToken, errNoProvider}
		if err != nil && (principal != nil || !slices.Contains(fixed, err)) {
			t.Fatalf("%q: got %+v, %v", header, principal, err)
		}
		if words := strings.Fields(header); err == nil && (len(words) != 2 || !strings.EqualFold(words[0], "bearer") || words[1] != "secret-of-ci") {
			t.Fatalf("%q was accepted", header)
		}
	})
}

func FuzzTokenSecret(f *testing.F) {
	valid := access.FormatSecret([32]byte{1, 2, 3})
	for _, seed := range []string{valid, valid + "\n", valid[4:], valid[:46] + "B", "crl_"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if access.IsSecret(s) && (len(s) != 47 || !strings.HasPrefix(s, "crl_") || strings.ContainsAny(s, "\r\n =+/.")) {
			t.Fatalf("%q is taken for a secret", s)
		}
		if made := access.FormatSecret(access.HashOf(s)); !access.IsSecret(made) {
			t.Fatalf("%q is not taken for a secret", made)
		}
	})
}

func FuzzAdminToken(f *testing.F) {
	f.Add(" sixteen characters\r\n")
	f.Add("two lines of text\nin one file")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := parseAdminToken(text); err == nil {
			if sent, err := bearerToken([]string{"Bearer " + token}); sent != token || len(token) < minAdminTokenChars {
				t.Fatalf("the token %q arrives as %q, %v", token, sent, err)
			}
		}
	})
}

const sampleClaims = `{"sub":"ann","groups":["sre","dev","sre",{"x":1}],"realm_access":{"roles":["ops"]},"id":9007199254740993,
	"verified":true,"kubernetes.io":{"namespace":"mail"},"https://example.com/roles":["a"],"a.b":"flat","a":{"b":"nested"},"nothing":null}`

func decodeClaims(text string) (claims map[string]any, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&claims)
	return claims, err
}

func TestClaimsAreFoundByNameOrPath(t *testing.T) {
	claims, err := decodeClaims(sampleClaims)
	must(t, err)
	for path, want := range map[string]string{
		"sub": "ann", "groups": "dev sre", "realm_access.roles": "ops", "id": "9007199254740993", "verified": "true", "a.b": "flat",
		"kubernetes.io.namespace": "mail", "https://example.com/roles": "a", "realm_access": "", "sub.x": "", "nothing": "", ".": "",
	} {
		if got := strings.Join(claimValues(claims, path), " "); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func FuzzClaimPath(f *testing.F) {
	f.Add(sampleClaims, "kubernetes.io.namespace")
	f.Add(`{"":{"":{"":"x"}}}`, "..")
	f.Fuzz(func(t *testing.T, text, path string) {
		claims, err := decodeClaims(text)
		if err != nil {
			return
		}
		values := claimValues(claims, path)
		if nested := claimValues(map[string]any{"outer.name": claims}, "outer.name."+path); !slices.Equal(nested, values) {
			t.Fatalf("%q has %q, but %q when it is nested", path, values, nested)
		}
	})
}
