package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	jose "github.com/go-jose/go-jose/v4"
	"golang.org/x/net/http/httpproxy"
)

const (
	// fetchTimeout limits the discovery and the download of the keys together.
	fetchTimeout = 10 * time.Second
	// maxDocumentBytes limits each response of the provider, and the files of its keys and authorities.
	maxDocumentBytes = 1 << 20
	// maxIssuerKeys limits the signature checks for a JWT that does not name its key.
	maxIssuerKeys = 100
	maxRedirects  = 10
)

// issuer downloads the keys of an OpenID Connect provider.
type issuer struct {
	IssuerConfig
	proxy func(*url.URL) (*url.URL, error)
	// authorities is the last usable content of CAFile.
	authorities atomic.Pointer[x509.CertPool]
}

// discovery is the part of a provider's discovery document that a node uses.
type discovery struct {
	Issuer           string   `json:"issuer"`
	KeysURL          string   `json:"jwks_uri"`
	AuthorizationURL string   `json:"authorization_endpoint"`
	TokenURL         string   `json:"token_endpoint"`
	AuthMethods      []string `json:"token_endpoint_auth_methods_supported"`
}

// newIssuer checks the settings and their files.
func newIssuer(cfg IssuerConfig) (*issuer, error) {
	// http.ProxyFromEnvironment does not see HTTPS_PROXY in a clustered node; see package control.
	i := &issuer{IssuerConfig: cfg, proxy: httpproxy.FromEnvironment().ProxyFunc()}
	_, tokenErr := i.readToken()
	_, secretErr := i.readClientSecret()
	err := cmp.Or(i.check(), i.loadAuthorities(), tokenErr, secretErr)
	if err == nil && i.JWKS != "" && !i.hasKeysURL() {
		_, _, err = i.readKeys()
	}
	return i, err
}

// loadAuthorities reads CAFile. After an error the previous authorities stay in use.
func (i *issuer) loadAuthorities() error {
	if i.CAFile == "" {
		return nil
	}
	text, err := readText(i.CAFile, maxDocumentBytes)
	if err != nil {
		return i.settingError("ca", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(text)) {
		return i.settingError("ca", fmt.Errorf("%s has no PEM certificate; it must contain a BEGIN CERTIFICATE block", i.CAFile))
	}
	i.authorities.Store(pool)
	return nil
}

// client returns a client with the current authorities. Requests are rare, so it keeps no connection that could outlive them.
func (i *issuer) client() *http.Client {
	return &http.Client{Timeout: fetchTimeout, Transport: guardedTransport{&http.Transport{
		Proxy:               func(r *http.Request) (*url.URL, error) { return i.proxy(r.URL) },
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: i.authorities.Load()},
		TLSHandshakeTimeout: fetchTimeout, DisableKeepAlives: true,
	}}}
}

// checkScheme refuses a URL whose responses could be forged on the network.
func checkScheme(u *url.URL) error {
	isLoopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	if u.Scheme == "https" || u.Scheme == "http" && isLoopback {
		return nil
	}
	return fmt.Errorf("%.200q must use https; http is accepted only on a loopback address", u.Redacted())
}

// guardedTransport applies checkScheme and maxDocumentBytes to every request, including redirects.
type guardedTransport struct{ *http.Transport }

func (t guardedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := checkScheme(r.URL); err != nil {
		return nil, err
	}
	response, err := t.Transport.RoundTrip(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxDocumentBytes)
	}
	return response, err
}

// published is what a provider publishes. A part that could not be fetched is nil.
type published struct {
	discovered *discovery
	// document is the JSON Web Key Set, and keys are its signing keys.
	document []byte
	keys     []jose.JSONWebKey
}

// fetch returns as much as it can, even with an error: configured keys do not depend on discovery.
func (i *issuer) fetch(ctx context.Context) (p published, err error) {
	caErr := i.loadAuthorities()
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if i.hasKeysURL() {
		p.document, p.keys, err = i.downloadKeys(ctx, i.JWKS)
	} else if i.JWKS != "" {
		p.document, p.keys, err = i.readKeys()
	}
	if err == nil && i.needsDiscovery() {
		p.discovered, err = i.discover(ctx)
	}
	if err == nil && i.JWKS == "" {
		p.document, p.keys, err = i.downloadKeys(ctx, p.discovered.KeysURL)
	}
	if err != nil && caErr != nil {
		err = fmt.Errorf("%w; %w", caErr, err)
	}
	return p, err
}

func (i *issuer) discover(ctx context.Context) (*discovery, error) {
	var found discovery
	document, err := i.get(ctx, strings.TrimSuffix(i.URL, "/")+"/.well-known/openid-configuration")
	if err == nil {
		err = json.Unmarshal(document, &found)
	}
	if err != nil {
		return nil, fmt.Errorf("discovery: %w", err)
	}
	if found.Issuer != i.URL {
		return nil, i.settingError("url", fmt.Errorf("must be exactly the issuer in the discovery document, %.200q", found.Issuer))
	}
	return &found, nil
}

func (i *issuer) downloadKeys(ctx context.Context, address string) (document []byte, keys []jose.JSONWebKey, err error) {
	if document, err = i.get(ctx, address); err == nil {
		keys, err = parseKeys(document)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("key set: %w", err)
	}
	return document, keys, nil
}

func (i *issuer) readKeys() (document []byte, keys []jose.JSONWebKey, err error) {
	text, err := readText(i.JWKS, maxDocumentBytes)
	if err != nil {
		return nil, nil, i.settingError("jwks", err)
	}
	if keys, err = parseKeys([]byte(text)); err != nil {
		return nil, nil, i.settingError("jwks", fmt.Errorf("%s is not a JSON Web Key Set: %w", i.JWKS, err))
	}
	return []byte(text), keys, nil
}

func (i *issuer) get(ctx context.Context, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if err := i.authorize(request); err != nil {
		return nil, err
	}
	client := i.client()
	client.CheckRedirect = func(next *http.Request, earlier []*http.Request) error {
		if len(earlier) >= maxRedirects {
			return errors.New("too many redirects")
		}
		return i.authorize(next)
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		return io.ReadAll(response.Body)
	case http.StatusUnauthorized, http.StatusForbidden:
		return nil, fmt.Errorf("status %d from %.200s; %w", response.StatusCode, response.Request.URL.Redacted(),
			i.settingError("token-file", errors.New("must hold a token for it, which is sent only to the issuer's host and that of its jwks setting")))
	}
	return nil, fmt.Errorf("status %d", response.StatusCode)
}

// authorize gives r the bearer token if its server may have it, and otherwise removes the token.
func (i *issuer) authorize(r *http.Request) error {
	if r.Header.Del("Authorization"); !i.receivesToken(r.URL) {
		return nil
	}
	token, err := i.readToken()
	r.Header.Set("Authorization", "Bearer "+token)
	return err
}

// parseKeys returns the public signing keys of a JSON Web Key Set. It skips keys of other types, as RFC 7517 recommends.
func parseKeys(document []byte) (keys []jose.JSONWebKey, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(document, &set); err != nil {
		return nil, err
	}
	if set.Keys == nil || len(set.Keys) > maxIssuerKeys {
		return nil, fmt.Errorf("it must have a list of at most %d keys", maxIssuerKeys)
	}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && key.IsPublic() && key.Use != "enc" {
			keys = append(keys, key)
		}
	}
	return keys, nil
}
