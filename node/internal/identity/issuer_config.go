package identity

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// IssuerConfig describes an issuer of JWTs. Its files are read again whenever they are needed.
type IssuerConfig struct {
	// Name is empty for --oidc-issuer. Otherwise it appears in bindings and in the identities of the issuer's callers.
	Name string
	// URL is the iss claim, and Audience a value that the aud claim must have.
	URL, Audience string
	// JWKS is the URL or the file of the issuer's keys. By default they are discovered.
	JWKS string
	// CAFile replaces the system's authorities. TokenFile holds a bearer token for discovery and for the keys.
	CAFile, TokenFile string
	// ClientID is the console's client, and a second accepted audience. A public client has no ClientSecretFile.
	ClientID, ClientSecretFile string
	// Scopes are requested at sign-in, in addition to openid.
	Scopes []string
	// Params are added to the authorization request. Each has the form NAME=VALUE.
	Params []string
}

// reservedParams are the parameters of an authorization request that the flow depends on.
var reservedParams = []string{
	"client_id", "code_challenge", "code_challenge_method", "nonce", "redirect_uri", "response_mode", "response_type", "scope", "state",
}

// settingError prefixes err with the flag, or the key of --oidc-extra-issuer, that caused it.
func (c *IssuerConfig) settingError(key string, err error) error {
	switch {
	case c.Name != "":
		return fmt.Errorf("oidc-extra-issuer: %s: %s: %w", c.Name, key, err)
	case key == "url":
		key = "issuer"
	}
	return fmt.Errorf("oidc-%s: %w", key, err)
}

func (c *IssuerConfig) needsDiscovery() bool { return c.JWKS == "" || c.ClientID != "" }
func (c *IssuerConfig) hasKeysURL() bool     { return strings.Contains(c.JWKS, "://") }

func (c *IssuerConfig) acceptsAudience(audience string) bool {
	return audience != "" && (audience == c.Audience || audience == c.ClientID)
}

// check validates the settings that are not files.
func (c *IssuerConfig) check() error {
	if c.Audience == "" {
		return c.settingError("audience", errors.New("is required, or tokens issued for other services would be accepted"))
	}
	if c.URL == "" || strings.ContainsAny(c.URL, "?#") {
		return c.settingError("url", errors.New("must be the provider's iss claim, without a query, such as https://login.example.com"))
	}
	// An issuer that is never contacted need not be a URL, which Kubernetes allows.
	if err := checkURL(c.URL); err != nil && c.needsDiscovery() {
		return c.settingError("url", err)
	}
	if err := checkURL(c.JWKS); err != nil && c.hasKeysURL() {
		return c.settingError("jwks", err)
	}
	for _, param := range c.Params {
		switch name, value, _ := strings.Cut(param, "="); {
		case name == "" || value == "":
			return c.settingError("param", fmt.Errorf("%.60q must have the form NAME=VALUE, such as access_type=offline", param))
		case slices.Contains(reservedParams, name):
			return c.settingError("param", fmt.Errorf("%s cannot be set, because the sign-in depends on it", name))
		}
	}
	return nil
}

func checkURL(address string) error {
	parsed, err := url.Parse(address)
	if err != nil || parsed.Host == "" || parsed.User != nil {
		return errors.New("must be a URL without credentials, such as https://login.example.com")
	}
	return checkScheme(parsed)
}

// receivesToken reports whether u is on a server that the operator has named. Discovery and redirects can lead to others, such as a
// public bucket with the keys.
func (c *IssuerConfig) receivesToken(u *url.URL) bool {
	isServerOf := func(address string) bool {
		named, err := url.Parse(address)
		return err == nil && named.Scheme == u.Scheme && strings.EqualFold(strings.TrimSuffix(named.Host, ":443"), strings.TrimSuffix(u.Host, ":443"))
	}
	return c.TokenFile != "" && (isServerOf(c.URL) || isServerOf(c.JWKS))
}

// readSecret returns the single line in the file of the setting key, or "" if path is empty.
func (c *IssuerConfig) readSecret(key, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	text, err := readText(path, maxBearerBytes)
	if err != nil {
		return "", c.settingError(key, err)
	}
	if text = strings.TrimSpace(text); text == "" || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", c.settingError(key, fmt.Errorf("%s must have one line of printable ASCII", path))
	}
	return text, nil
}

func (c *IssuerConfig) readToken() (string, error) { return c.readSecret("token-file", c.TokenFile) }

func (c *IssuerConfig) readClientSecret() (string, error) {
	return c.readSecret("client-secret-file", c.ClientSecretFile)
}
