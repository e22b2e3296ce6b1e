package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxFileBytes bounds a PEM file. The bundle of all public authorities has about 200 KiB.
const MaxFileBytes = 1 << 20

// ReadFile reads a PEM file in UTF-8, or in UTF-16 with a byte order mark, and returns its blocks in canonical form. It fails if a
// block is damaged or incomplete, where package pem would skip it.
func ReadFile(path string) ([]byte, error) {
	// Opening a pipe would block, and it could not be read a second time.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > MaxFileBytes {
		return nil, fmt.Errorf("%s has more than %d bytes; check that it is the right file", path, MaxFileBytes)
	}
	text, err := canonicalPEM(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

func canonicalPEM(raw []byte) ([]byte, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	if err != nil {
		return nil, err
	}
	// Package pem accepts neither indented lines nor the byte order marks inside concatenated files.
	var rest []byte
	for line := range bytes.FieldsFuncSeq(decoded, func(r rune) bool { return r == '\n' || r == '\r' || r == '\ufeff' }) {
		rest = append(append(rest, bytes.TrimSpace(line)...), '\n')
	}
	blocks := bytes.Count(rest, []byte("-----BEGIN"))
	if blocks == 0 {
		return nil, errors.New("it is not in PEM format: no line starts with -----BEGIN; convert DER or PKCS #12 files with openssl")
	}
	var text []byte
	for range blocks {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return nil, errors.New("a PEM block is incomplete or damaged; copy the file again")
		}
		if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "" {
			return nil, errors.New("the key is protected by a passphrase; remove it with: openssl pkey -in FILE -out NEW_FILE")
		}
		text = append(text, pem.EncodeToMemory(block)...)
	}
	return text, nil
}

// ReadPair reads a certificate and its key with ReadFile.
func ReadPair(certFile, keyFile string) (pair Pair, err error) {
	if pair.Cert, err = ReadFile(certFile); err != nil {
		return Pair{}, err
	}
	if pair.Key, err = ReadFile(keyFile); err != nil {
		return Pair{}, err
	}
	return pair, nil
}

// TLS returns the pair in the form that package tls uses.
func (p Pair) TLS() (tls.Certificate, error) { return tls.X509KeyPair(p.Cert, p.Key) }

// Parse returns the certificates in text. It fails if there is none, or if one is invalid.
func Parse(text []byte) (list []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		list = append(list, cert)
	}
	if len(list) == 0 {
		return nil, errors.New("it contains no certificate; use the authority's certificate, such as ca.pem")
	}
	return list, nil
}

// ParsePool is Parse with a pool as its result.
func ParsePool(text []byte) (*x509.CertPool, error) {
	list, err := Parse(text)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	for _, cert := range list {
		pool.AddCert(cert)
	}
	return pool, nil
}

// IsSignedByAny reports whether one of the authorities has issued the first certificate in chain. Both are in PEM.
func IsSignedByAny(chain, authorities []byte) bool {
	certificates, err := Parse(chain)
	if err != nil {
		return false
	}
	issuers, _ := Parse(authorities) // an unusable file has signed nothing
	return slices.ContainsFunc(issuers, func(issuer *x509.Certificate) bool { return certificates[0].CheckSignatureFrom(issuer) == nil })
}
