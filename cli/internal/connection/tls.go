package connection

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// MaxPEMFileBytes is the size of the largest accepted certificate or key file. A system's whole bundle is about 250 KiB.
const MaxPEMFileBytes = 1 << 20

// UsesTLSFiles reports whether n names an authority or a client certificate.
func (n *Settings) UsesTLSFiles() bool {
	return n.CA != "" || n.ClientCert != "" || n.ClientKey != ""
}

// TLSConfig reads the authorities and the client certificate. The certificate is read again for each new connection, so that a
// worker outlives its renewal.
func (n *Settings) TLSConfig() (*tls.Config, error) {
	config := new(tls.Config)
	if n.CA != "" {
		text, err := usertext.ReadFile(n.CA, MaxPEMFileBytes)
		if err != nil {
			return nil, fmt.Errorf("--tls-ca: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("--tls-ca: %s has no certificate; it must contain a PEM block that starts with -----BEGIN CERTIFICATE-----", n.CA)
		}
	}
	switch {
	case n.ClientCert == "" && n.ClientKey == "":
		return config, nil
	case n.ClientCert == "" || n.ClientKey == "":
		return nil, errors.New("--tls-client-cert and --tls-client-key must be given together")
	}
	first, err := n.readClientCertificate()
	if err != nil {
		return nil, err
	}
	var latest atomic.Pointer[tls.Certificate]
	latest.Store(first)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		// A pipe can be read only once. During a renewal the two files may not match, and the previous pair stays in use.
		if IsRegularFile(n.ClientCert) && IsRegularFile(n.ClientKey) {
			if renewed, err := n.readClientCertificate(); err == nil {
				latest.Store(renewed)
			}
		}
		return latest.Load(), nil
	}
	return config, nil
}

func (n *Settings) readClientCertificate() (*tls.Certificate, error) {
	chain, err := usertext.ReadFile(n.ClientCert, MaxPEMFileBytes)
	if err != nil {
		return nil, fmt.Errorf("--tls-client-cert: %w", err)
	}
	key, err := usertext.ReadFile(n.ClientKey, MaxPEMFileBytes)
	if err != nil {
		return nil, fmt.Errorf("--tls-client-key: %w", err)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("--tls-client-cert %s and --tls-client-key %s must be a PEM certificate and its unencrypted key: %w",
			n.ClientCert, n.ClientKey, err)
	}
	return &pair, nil
}

// IsRegularFile reports whether name is a file that can be read more than once, unlike a pipe.
func IsRegularFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}
