package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"path/filepath"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// ServerName is the DNS name in every node's certificate. A node's identity does not depend on its host name or address.
const ServerName = "carillon-node"

// Nodes select the purpose of a TLS connection with these ALPN protocol names. Connections that negotiate "h2", "http/1.1"
// or no protocol (as etcd's peers do) go to Mux.Cluster.
const (
	ProtoFrames = "carillon-frames/1"
	ProtoBulk   = "carillon-bulk/1"
	ProtoRelay  = "carillon-relay/1"
	ProtoCalls  = "carillon-calls/1"

	protoHTTP2 = "h2"
	protoHTTP1 = "http/1.1"
)

// These labels select the keys that are derived from the secret. They are part of the wire format, as is the CA's
// subject: nodes of different releases must derive the same CA from the same secret.
const (
	purposeCAKey   = "carillon cluster CA ed25519 v1"
	purposeCAKeyID = "carillon cluster CA key id v1"
)

var (
	// All certificates are valid from 2020, because a node with a wrong clock must still be able to follow its leaders.
	// Wrong clocks are handled by the clock guard.
	validFrom = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	caUntil   = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
)

// Names of the files WriteTLSFiles writes.
const (
	CAFile   = "ca.pem"
	CertFile = "node.pem"
	KeyFile  = "node-key.pem"
)

// Credentials hold the TLS certificate that this process presents to other nodes and the roots with which it verifies
// theirs. They are immutable and safe for concurrent use.
type Credentials struct {
	store string
	// roots are the certificates that peers are verified against, and pool holds the same.
	roots []*x509.Certificate
	leaf  tls.Certificate
	pool  *x509.CertPool
	// keyDER is the leaf's key in PKCS #8.
	keyDER  []byte
	network network
	// failover is part of the leaf.
	failover   Failover
	onMismatch MismatchFunc
}

// NewCredentials derives the cluster's CA from the secret and makes a new key and certificate for the store. They refuse peers whose
// last failover is not last, and report them to onMismatch.
func NewCredentials(secret Secret, store string, last Failover, onMismatch MismatchFunc) (*Credentials, error) {
	c, err := newCredentials(secret, store, last)
	if err != nil {
		return nil, fmt.Errorf("make node certificate: %w", err)
	}
	c.onMismatch = onMismatch
	return c, nil
}

func newCredentials(secret Secret, store string, last Failover) (*Credentials, error) {
	if store == "" || len(store) > maxStoreName {
		return nil, fmt.Errorf("store name must be 1 to %d bytes long, got %d", maxStoreName, len(store))
	}
	ca, caKey, err := deriveCA(secret)
	if err != nil {
		return nil, err
	}
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{Organization: []string{"Carillon"}, OrganizationalUnit: last.units(), CommonName: store},
		DNSNames:     []string{ServerName},
		NotBefore:    validFrom,
		NotAfter:     time.Now().AddDate(10, 0, 0),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, public, caKey)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(ca)
	return &Credentials{
		store: store, roots: []*x509.Certificate{ca}, pool: pool, keyDER: keyDER, network: directNetwork{}, failover: last,
		leaf: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key},
	}, nil
}

// Accepting returns credentials that present the same certificate, and also accept nodes whose certificates come from secret.
// This lets nodes with an old and a new secret work together while it is rotated.
func (c *Credentials) Accepting(secret Secret) (*Credentials, error) {
	ca, _, err := deriveCA(secret)
	if err != nil {
		return nil, fmt.Errorf("derive the additional secret's authority: %w", err)
	}
	both := *c
	both.roots, both.pool = append(slices.Clip(c.roots), ca), c.pool.Clone()
	both.pool.AddCert(ca)
	return &both, nil
}

// deriveCA derives the CA from the secret. The result is byte-identical on every node: ed25519 signatures are
// deterministic, and no field of the certificate is random or depends on the library's version.
func deriveCA(secret Secret) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := secret.derive(purposeCAKey, ed25519.SeedSize)
	if err != nil {
		return nil, nil, err
	}
	keyID, err := secret.derive(purposeCAKeyID, 20)
	if err != nil {
		return nil, nil, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(2),
		Subject:               pkix.Name{Organization: []string{"Carillon"}, CommonName: "carillon-cluster"},
		NotBefore:             validFrom,
		NotAfter:              caUntil,
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		// A node of version 0.5.0 whose secret file has a byte order mark presents an intermediate certificate.
		MaxPathLen:   1,
		SubjectKeyId: keyID,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	ca, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, err
	}
	return ca, key, nil
}

// serverConfig returns the TLS configuration for the node's port. It offers protos in order of preference.
func (c *Credentials) serverConfig(protos ...string) *tls.Config {
	return &tls.Config{
		MinVersion:       tls.VersionTLS13,
		Certificates:     []tls.Certificate{c.leaf},
		ClientAuth:       tls.RequireAndVerifyClientCert,
		ClientCAs:        c.pool,
		NextProtos:       protos,
		VerifyConnection: c.requireSameFailover(false),
		// Connections between nodes are long-lived, so session tickets would never be used.
		SessionTicketsDisabled: true,
		// Frames are written in batches, so starting with small TLS records costs more than it saves.
		DynamicRecordSizingDisabled: true,
	}
}

// ClientConfig returns the TLS configuration for an HTTP/2 connection to a node.
func (c *Credentials) ClientConfig() *tls.Config { return c.clientConfig(protoHTTP2) }

func (c *Credentials) clientConfig(protos ...string) *tls.Config {
	return &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{c.leaf},
		RootCAs:                     c.pool,
		ServerName:                  ServerName,
		NextProtos:                  protos,
		VerifyConnection:            c.requireSameFailover(true),
		DynamicRecordSizingDisabled: true,
	}
}

// WriteTLSFiles writes the CA certificates, the node's certificate and its key to CAFile, CertFile and KeyFile in dir,
// readable only by their owner. Whoever can read them can act as a node; see OpenFiles. Each file is replaced atomically.
func (c *Credentials) WriteTLSFiles(dir string) error {
	for name, content := range c.pemFiles() {
		if err := atomicfile.Write(filepath.Join(dir, name), content, 0o600); err != nil {
			return fmt.Errorf("write node certificate: %w", err)
		}
	}
	return nil
}

// pemFiles returns the contents of CAFile, CertFile and KeyFile by name.
func (c *Credentials) pemFiles() map[string][]byte {
	files := map[string][]byte{}
	add := func(name, kind string, der []byte) {
		files[name] = append(files[name], pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	add(KeyFile, "PRIVATE KEY", c.keyDER)
	for _, der := range c.leaf.Certificate {
		add(CertFile, "CERTIFICATE", der)
	}
	for _, root := range c.roots {
		add(CAFile, "CERTIFICATE", root.Raw)
	}
	return files
}
