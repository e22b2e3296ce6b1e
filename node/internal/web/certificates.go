package web

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// reloadEvery is how often the files are read. Their contents are compared, because modification times and file system
	// notifications miss some replacements, such as the symbolic link that Kubernetes swaps.
	reloadEvery = time.Second
	// expiryWarning is how long before its expiry a certificate counts as a problem. For a short-lived one it is a tenth of its
	// lifetime, by when automatic renewal should have replaced it.
	expiryWarning = 14 * 24 * time.Hour
)

// CertificateFiles are the paths of the PEM files for TLS with callers. ClientCA is optional.
type CertificateFiles struct{ Cert, Key, ClientCA string }

// Certificates holds the TLS configuration for callers and keeps it in step with its files. It is safe for concurrent use.
type Certificates struct {
	files  CertificateFiles
	logger *slog.Logger
	config atomic.Pointer[tlsConfig]
	// rejection is why the files on disk are not the ones in use, or nil.
	rejection atomic.Pointer[error]
	// seen is the result of the last read, and tried is the last one that was applied or rejected. Only Watch uses them.
	seen, tried fileContents
}

// tlsConfig is a configuration, and the certificates in its ClientCAs, which a pool does not reveal.
type tlsConfig struct {
	*tls.Config
	clientAuthorities []*x509.Certificate
}

// fileContents is the result of reading the files. It is comparable.
type fileContents struct{ cert, key, clientCA, readError string }

// LoadCertificates reads and checks the files. An error starts with the name of the flag whose file is unusable.
func LoadCertificates(files CertificateFiles, logger *slog.Logger) (*Certificates, error) {
	contents := files.read()
	config, err := files.parse(contents)
	if err != nil {
		return nil, err
	}
	c := &Certificates{files: files, logger: logger, seen: contents, tried: contents}
	c.config.Store(config)
	return c, nil
}

func (f CertificateFiles) read() (contents fileContents) {
	for _, file := range []struct {
		flag, path string
		content    *string
	}{{"tls-cert", f.Cert, &contents.cert}, {"tls-key", f.Key, &contents.key}, {"tls-client-ca", f.ClientCA, &contents.clientCA}} {
		if file.path == "" {
			continue
		}
		text, err := certs.ReadFile(file.path)
		if err != nil {
			return fileContents{readError: file.flag + ": " + err.Error()}
		}
		*file.content = string(text)
	}
	return contents
}

func (f CertificateFiles) parse(contents fileContents) (*tlsConfig, error) {
	if contents.readError != "" {
		return nil, errors.New(contents.readError)
	}
	pair, err := tls.X509KeyPair([]byte(contents.cert), []byte(contents.key))
	if err != nil {
		return nil, fmt.Errorf("tls-cert: %s and %s are not a certificate and its key: %w", f.Cert, f.Key, err)
	}
	config := &tlsConfig{Config: &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2", "http/1.1"},
		// Without resumption, every connection is verified against the current authorities.
		SessionTicketsDisabled: true,
	}}
	if f.ClientCA == "" {
		return config, nil
	}
	config.clientAuthorities, err = certs.Parse([]byte(contents.clientCA))
	if err != nil {
		return nil, fmt.Errorf("tls-client-ca: %s: %w", f.ClientCA, err)
	}
	config.ClientAuth, config.ClientCAs = tls.VerifyClientCertIfGiven, x509.NewCertPool()
	for _, authority := range config.clientAuthorities {
		config.ClientCAs.AddCert(authority)
	}
	return config, nil
}

// stillTrusts reports whether a current authority is the root of one of a connection's verified chains. An authority that was only
// renewed keeps its key.
func (c *Certificates) stillTrusts(chains [][]*x509.Certificate) bool {
	for _, authority := range c.config.Load().clientAuthorities {
		for _, chain := range chains {
			if bytes.Equal(chain[len(chain)-1].RawSubjectPublicKeyInfo, authority.RawSubjectPublicKeyInfo) {
				return true
			}
		}
	}
	return false
}

// Watch reloads the files when they change, until ctx ends. Open connections stay, unless their client authority is removed.
func (c *Certificates) Watch(ctx context.Context) error {
	for loop.NextTick(ctx, reloadEvery) {
		c.reload()
	}
	return nil
}

// reload applies a change once two reads in a row agree, so that it rarely sees files in the middle of their replacement.
func (c *Certificates) reload() {
	contents := c.files.read()
	settled := contents == c.seen
	c.seen = contents
	if !settled || contents == c.tried {
		return
	}
	c.tried = contents
	config, err := c.files.parse(contents)
	if err != nil {
		c.rejection.Store(&err)
		c.logger.Error("the changed TLS files are unusable; the previous ones stay in use", "error", err)
		return
	}
	c.config.Store(config)
	c.rejection.Store(nil)
	c.logger.Info("reloaded the TLS files", "expires", c.Leaf().NotAfter)
}

// Leaf returns the certificate that callers currently see.
func (c *Certificates) Leaf() *x509.Certificate { return c.config.Load().Certificates[0].Leaf }

// Problem returns what an operator must fix about the certificate or its files, or "" if there is nothing.
func (c *Certificates) Problem(now time.Time) string {
	if err := c.rejection.Load(); err != nil {
		return fmt.Sprintf("the changed TLS files are unusable, so the node would not start with them: %v", *err)
	}
	leaf := c.Leaf()
	expiry := leaf.NotAfter.UTC().Format(time.RFC3339)
	switch left := leaf.NotAfter.Sub(now); {
	case now.Before(leaf.NotBefore):
		return fmt.Sprintf("the certificate in %s is not valid until %s; check the clock", c.files.Cert, leaf.NotBefore.UTC().Format(time.RFC3339))
	case left < 0:
		return fmt.Sprintf("the certificate in %s expired at %s; replace it", c.files.Cert, expiry)
	case left < min(expiryWarning, leaf.NotAfter.Sub(leaf.NotBefore)/10):
		return fmt.Sprintf("the certificate in %s expires at %s; replace it", c.files.Cert, expiry)
	}
	return ""
}
