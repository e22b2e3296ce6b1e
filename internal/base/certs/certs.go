// Package certs issues TLS certificates from a private authority, for local clusters, first deployments and tests, and
// reads PEM files.
// An Authority is immutable and safe for concurrent use.
package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"
)

const (
	authorityLifetime = 10 * 365 * 24 * time.Hour
	// backdate makes a new certificate valid on machines whose clocks are behind.
	backdate = time.Hour
)

// Pair is a certificate and its private key, both in PEM.
type Pair struct{ Cert, Key []byte }

// Authority is a certificate authority.
type Authority struct {
	Pair
	cert   *x509.Certificate
	signer crypto.Signer
}

// NewAuthority creates an authority that is valid for ten years. Its name is unique, because some TLS libraries try only the first
// authority with a matching name, and a file has two while one replaces the other.
func NewAuthority() (*Authority, error) {
	name := pkix.Name{CommonName: "Carillon API CA " + rand.Text()[:8]}
	pair, err := issue(&x509.Certificate{
		Subject: name, KeyUsage: x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true,
	}, authorityLifetime, nil, nil)
	if err != nil {
		return nil, err
	}
	return LoadAuthority(pair)
}

// LoadAuthority returns the authority with the given certificate and key.
func LoadAuthority(pair Pair) (*Authority, error) {
	parsed, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		return nil, err
	}
	signer, ok := parsed.PrivateKey.(crypto.Signer)
	if !ok || !parsed.Leaf.IsCA {
		return nil, errors.New("the certificate is not that of an authority")
	}
	return &Authority{Pair: pair, cert: parsed.Leaf, signer: signer}, nil
}

// Pool returns a pool that contains only the authority.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return pool
}

// HasExpired reports whether the authority's lifetime has ended.
func (a *Authority) HasExpired() bool { return time.Now().After(a.cert.NotAfter) }

// HasSigned reports whether the authority has issued leaf.
func (a *Authority) HasSigned(leaf *x509.Certificate) bool {
	return leaf.CheckSignatureFrom(a.cert) == nil
}

// Server issues a server certificate for host names and IP addresses.
func (a *Authority) Server(lifetime time.Duration, hosts ...string) (Pair, error) {
	return a.leaf(x509.ExtKeyUsageServerAuth, lifetime, hosts, nil)
}

// Client issues a client certificate for a DNS name or a URI.
func (a *Authority) Client(lifetime time.Duration, name string) (Pair, error) {
	return a.leaf(x509.ExtKeyUsageClientAuth, lifetime, []string{name}, nil)
}

func (a *Authority) leaf(usage x509.ExtKeyUsage, lifetime time.Duration, names []string, key crypto.Signer) (Pair, error) {
	if len(names) == 0 {
		return Pair{}, errors.New("a certificate needs at least one name")
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: names[0]}, KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{usage},
	}
	for _, name := range names {
		switch ip := net.ParseIP(name); {
		case ip != nil:
			template.IPAddresses = append(template.IPAddresses, ip)
		case strings.Contains(name, "://"):
			uri, err := url.Parse(name)
			if err != nil {
				return Pair{}, err
			}
			template.URIs = append(template.URIs, uri)
		default:
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return issue(template, lifetime, a, key)
}

// issue certifies a key, which it generates if there is none. Without an issuer, the certificate is self-signed.
func issue(template *x509.Certificate, lifetime time.Duration, issuer *Authority, key crypto.Signer) (_ Pair, err error) {
	if key == nil {
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return Pair{}, err
		}
	}
	if issuer == nil {
		issuer = &Authority{cert: template, signer: key}
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-backdate), time.Now().Add(lifetime)
	if template.NotAfter.After(issuer.cert.NotAfter) {
		template.NotAfter = issuer.cert.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.cert, key.Public(), issuer.signer)
	if err != nil {
		return Pair{}, fmt.Errorf("issue a certificate for %q: %w", template.Subject.CommonName, err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
	}, nil
}
