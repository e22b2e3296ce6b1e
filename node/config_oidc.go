package node

import (
	"errors"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/console"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
)

// ExtraIssuer is an issuer of JWTs besides Security.OIDCIssuer. Only the bindings that name it apply to its callers.
type ExtraIssuer struct {
	// Name identifies the issuer in bindings and identities, so it must mean the same issuer on every node.
	Name string
	// These are like the OIDC fields of Security. URL and Audience are required.
	URL, Audience, JWKS, CAFile, TokenFile string
}

// ParseExtraIssuer reads settings that are separated by white space, as in "name=ci url=https://ci.example.com audience=carillon".
func ParseExtraIssuer(text string) (ExtraIssuer, error) {
	var e ExtraIssuer
	fields := map[string]*string{"name": &e.Name, "url": &e.URL, "audience": &e.Audience, "jwks": &e.JWKS, "ca": &e.CAFile, "token-file": &e.TokenFile}
	for pair := range strings.FieldsSeq(text) {
		switch key, value, _ := strings.Cut(pair, "="); {
		case fields[key] == nil:
			return e, fmt.Errorf("unknown key %.40q; the keys are name, url, audience, jwks, ca and token-file", key)
		case value == "" || *fields[key] != "":
			return e, fmt.Errorf("%s needs exactly one value", key)
		default:
			*fields[key] = value
		}
	}
	if e.Name == "" || e.URL == "" || e.Audience == "" {
		return e, errors.New("needs a name, url and audience, separated by spaces, as in 'name=ci url=https://ci.example.com audience=carillon'")
	}
	return e, nil
}

// validateOIDC checks how the settings of issuers and of the console fit together. Package identity checks each issuer.
func (s *Security) validateOIDC() error {
	switch _, err := console.ParsePublicURL(s.ConsoleURL); {
	case err != nil:
		return fmt.Errorf("console-url: %w", err)
	case s.OIDCIssuer != "" && s.OIDCAudience == "":
		return errors.New("oidc-audience: is required with --oidc-issuer, or tokens issued for other services would be accepted")
	case s.OIDCIssuer == "" && s.OIDCAudience+s.OIDCCAFile+s.OIDCJWKS+s.OIDCTokenFile+s.OIDCClientID != "":
		return errors.New("oidc-issuer: is required with --oidc-audience, --oidc-ca, --oidc-jwks, --oidc-token-file and --oidc-client-id")
	case s.OIDCClientID == "" && (s.OIDCClientSecretFile != "" || len(s.OIDCScopes) > 0):
		return errors.New("oidc-client-id: is required with --oidc-client-secret-file and --oidc-scope")
	case s.OIDCClientID == "" && len(s.OIDCParams) > 0:
		return errors.New("oidc-client-id: is required with --oidc-param")
	case s.OIDCClientID != "" && s.ConsoleURL == "":
		return errors.New("console-url: is required with --oidc-client-id, because the provider sends the browser back to it")
	}
	names, urls := map[string]bool{}, map[string]bool{s.OIDCIssuer: s.OIDCIssuer != ""}
	for _, e := range s.OIDCExtraIssuers {
		switch {
		case !access.IsIssuerName(e.Name):
			return fmt.Errorf("oidc-extra-issuer: the name %.40q must have %s", e.Name, access.IssuerNameRule)
		case names[e.Name] || urls[e.URL]:
			return fmt.Errorf("oidc-extra-issuer: %s has the same name or url as another issuer", e.Name)
		}
		names[e.Name], urls[e.URL] = true, true
	}
	return nil
}

func (s *Security) issuers() (all []identity.IssuerConfig) {
	if s.OIDCIssuer != "" {
		scopes := s.OIDCScopes
		if len(scopes) == 0 {
			scopes = []string{"profile", "email"}
		}
		all = append(all, identity.IssuerConfig{
			URL: s.OIDCIssuer, Audience: s.OIDCAudience, JWKS: s.OIDCJWKS, CAFile: s.OIDCCAFile, TokenFile: s.OIDCTokenFile,
			ClientID: s.OIDCClientID, ClientSecretFile: s.OIDCClientSecretFile, Scopes: scopes, Params: s.OIDCParams,
		})
	}
	for _, e := range s.OIDCExtraIssuers {
		all = append(all, identity.IssuerConfig{Name: e.Name, URL: e.URL, Audience: e.Audience, JWKS: e.JWKS, CAFile: e.CAFile, TokenFile: e.TokenFile})
	}
	return all
}

func (s *Security) publicConsole() console.PublicURL {
	public, _ := console.ParsePublicURL(s.ConsoleURL) // Validate has checked it
	return public
}
