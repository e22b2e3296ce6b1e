package identity

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

var (
	errCertificateExpired = errors.New("the client certificate or its authority has expired; renew it and reconnect")
	errCertificateName    = fmt.Errorf("the client certificate needs a URI or DNS subject alternative name of at most %d printable bytes; "+
		"its common name is not used", access.MaxSubjectBytes)
)

// certificatePrincipal returns the caller with the given verified chains. It is named after the certificate's first URI or else its
// first DNS name, and has the grants that are bound to any of its names. Validity is checked again because a connection can outlive
// its certificate.
func certificatePrincipal(records *snapshot, chains [][]*x509.Certificate, now time.Time) (*access.Principal, error) {
	isInvalid := func(c *x509.Certificate) bool { return now.Before(c.NotBefore) || now.After(c.NotAfter) }
	if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return !slices.ContainsFunc(chain, isInvalid) }) {
		return nil, errCertificateExpired
	}
	leaf := chains[0][0]
	var names []string
	for _, uri := range leaf.URIs {
		if uri.IsAbs() { // a relative one could pass for a DNS name
			names = append(names, uri.String())
		}
	}
	for _, name := range leaf.DNSNames {
		if !strings.Contains(name, ":") { // and the reverse, which would bypass an authority's name constraints
			names = append(names, canonicalName(name))
		}
	}
	if len(names) == 0 || !isSubject(names[0]) {
		return nil, errCertificateName
	}
	principal := &access.Principal{Name: "cert:" + names[0]}
	for _, name := range names {
		principal.Grants = append(principal.Grants, records.byCertificate[name]...)
	}
	return principal, nil
}

// canonicalName converts a DNS name to lower case, and leaves a URI unchanged.
func canonicalName(name string) string {
	if strings.Contains(name, ":") {
		return name
	}
	return strings.ToLower(name)
}

// isSubject reports whether a name from a credential is fit for logs and the audit log.
func isSubject(name string) bool {
	return name != "" && len(name) <= access.MaxSubjectBytes && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
}
