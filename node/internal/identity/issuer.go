package identity

import (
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
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	jose "github.com/go-jose/go-jose/v4"
	"golang.org/x/net/http/httpproxy"
)

const (
	// fetchTimeout limits the discovery and the download of the keys together.
	fetchTimeout = 10 * time.Second
	// maxDocumentBytes limits each response of the provider, and the file of its authorities.
	maxDocumentBytes = 1 << 20
	// maxIssuerKeys limits the signature checks for a JWT that does not name its key.
	maxIssuerKeys = 100
)

// issuer downloads the keys of an OpenID Connect provider.
type issuer struct {
	url    string
	client *http.Client
}

func newIssuer(issuerURL, caFile string) (*issuer, error) {
	parsed, err := url.Parse(issuerURL)
	if err != nil || parsed.Host == "" || parsed.User != nil || parsed.RawQuery != "" || parsed.Fragment != "" {
		return nil, errors.New("oidc-issuer: must be the provider's iss claim, a URL without credentials or a query, such as https://login.example.com")
	}
	if err := checkScheme(parsed); err != nil {
		return nil, fmt.Errorf("oidc-issuer: %w", err)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		text, err := readText(caFile, maxDocumentBytes)
		if err != nil {
			return nil, fmt.Errorf("oidc-ca: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(text)) {
			return nil, fmt.Errorf("oidc-ca: %s has no PEM certificate; it must contain a BEGIN CERTIFICATE block", caFile)
		}
	}
	// http.ProxyFromEnvironment does not see HTTPS_PROXY in a clustered node; see package control.
	proxy := httpproxy.FromEnvironment().ProxyFunc()
	transport := &http.Transport{
		Proxy: func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }, TLSClientConfig: config,
		TLSHandshakeTimeout: fetchTimeout, IdleConnTimeout: time.Minute,
	}
	return &issuer{url: issuerURL, client: &http.Client{Transport: guardedTransport{transport}}}, nil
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

// fetchKeys discovers where the provider publishes its keys, and returns that document and the signing keys in it.
func (i *issuer) fetchKeys(ctx context.Context) (document []byte, keys []jose.JSONWebKey, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, i.client), i.url)
	if err != nil {
		return nil, nil, fmt.Errorf("discovery: %w", err)
	}
	var discovered struct {
		KeysURL string `json:"jwks_uri"`
	}
	if err := provider.Claims(&discovered); err != nil {
		return nil, nil, fmt.Errorf("discovery: %w", err)
	}
	if document, err = i.get(ctx, discovered.KeysURL); err == nil {
		keys, err = parseKeys(document)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("jwks_uri: %w", err)
	}
	return document, keys, nil
}

func (i *issuer) get(ctx context.Context, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	response, err := i.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d", response.StatusCode)
	}
	return io.ReadAll(response.Body)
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
