package certs

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// EnsureServer makes certFile a certificate for hosts, and returns its expiry. It creates keyFile if that is missing, and never replaces
// it. It keeps a suitable certificate that is valid for more than renewBefore, and any certificate from another authority.
func (a *Authority) EnsureServer(
	certFile, keyFile string, renewBefore time.Duration, hosts ...string,
) (expires time.Time, issued bool, err error) {
	if leaf, err := readLeaf(certFile, keyFile); err == nil {
		lacksHost := slices.ContainsFunc(hosts, func(host string) bool { return leaf.VerifyHostname(host) != nil })
		if !a.HasSigned(leaf) || !lacksHost && time.Until(leaf.NotAfter) > renewBefore {
			return leaf.NotAfter, false, nil
		}
	}
	key, err := readKey(keyFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, false, fmt.Errorf("%w; delete the file to get a new key", err)
	}
	pair, err := a.leaf(x509.ExtKeyUsageServerAuth, DefaultLifetime, hosts, key)
	if err == nil && key == nil {
		err = atomicfile.Create(keyFile, pair.Key, 0o600)
	}
	if err == nil {
		err = atomicfile.Write(certFile, pair.Cert, 0o644)
	}
	if err != nil {
		return time.Time{}, false, err
	}
	leaf, err := readLeaf(certFile, keyFile)
	if err != nil {
		return time.Time{}, false, err
	}
	return leaf.NotAfter, true, nil
}

func readLeaf(certFile, keyFile string) (*x509.Certificate, error) {
	pair, err := ReadPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	parsed, err := pair.TLS()
	return parsed.Leaf, err
}

func readKey(path string) (crypto.Signer, error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text) // ReadFile returns at least one
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if signer, ok := key.(crypto.Signer); ok && err == nil {
		return signer, nil
	}
	return nil, fmt.Errorf("%s is not a signing key in PKCS #8 format", path)
}
