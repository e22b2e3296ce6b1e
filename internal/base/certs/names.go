package certs

import (
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
)

// maxName bounds a name in bytes, so that a client's name also fits in a file name.
const maxName = 200

var dnsName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_-]*(\.[A-Za-z0-9_-]+)*$`)

// CheckHost returns an error unless host can be a name of a server certificate: a DNS name, possibly with a wildcard, or an IP address.
func CheckHost(host string) error {
	switch ip := net.ParseIP(host); {
	case len(host) > maxName:
		return fmt.Errorf("has %d bytes, the limit is %d", len(host), maxName)
	case ip.IsUnspecified():
		return fmt.Errorf("%s is an address to listen on; give the names or addresses that callers connect to", host)
	case host == "carillon-node":
		return fmt.Errorf("%s is reserved for connections between nodes; choose another name", host)
	case ip == nil && !dnsName.MatchString(strings.TrimPrefix(host, "*.")):
		return fmt.Errorf("%q must be an ASCII host name or an IP address without scheme or port, such as carillon.example.com", host)
	}
	return nil
}

// CheckClientName returns an error unless name can identify a caller: a DNS name or a URI.
func CheckClientName(name string) error {
	if len(name) > maxName {
		return fmt.Errorf("has %d bytes, the limit is %d", len(name), maxName)
	}
	if uri, err := url.Parse(name); err == nil && uri.Scheme != "" && dnsName.MatchString(uri.Host) && uri.String() == name {
		return nil
	}
	if net.ParseIP(name) != nil || !dnsName.MatchString(name) {
		return fmt.Errorf("%q must be a DNS name such as billing-worker, or a URI such as spiffe://example.com/billing", name)
	}
	return nil
}
