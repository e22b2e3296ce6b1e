package dburl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

var (
	// ignoredByRelay have no use here: there is one primary, and each statement has its own timeout.
	ignoredByRelay = strings.Fields("authtype autocommit gssdelegation gsslib load_balance_hosts sslcompression sslkeylogfile tcp_user_timeout tty")

	unsupportedByPgx = strings.Fields(`oauth_client_id oauth_client_secret oauth_issuer oauth_scope requirepeer scram_client_key
		scram_server_key sslcrl sslcrldir sslidentity`)
)

// applyLibpqParameters handles the client's parameters that pgx lacks. They may come from the URL or from a service file.
func applyLibpqParameters(config *pgconn.Config) error {
	p := parameters(config.RuntimeParams)
	maps.DeleteFunc(p, func(name, _ string) bool { return isFrameworkParameter(name) || slices.Contains(ignoredByRelay, name) })
	for _, name := range unsupportedByPgx {
		if p.take(name) != "" {
			return unsupported(name)
		}
	}
	if p.take("gssencmode") == "require" {
		return unsupported("gssencmode=require")
	}
	if name := cmp.Or(p["application_name"], p.take("fallback_application_name")); name != "" {
		p["application_name"] = name
	}
	// Only UTF-8 and the database's own encoding can represent every row.
	switch strings.ToLower(p.take("client_encoding", "encoding", "charset")) {
	case "utf8", "utf-8", "unicode":
		p["client_encoding"] = "UTF8"
	}
	targets := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}}, config.Fallbacks...)
	dialer, err := p.dialer(config.ConnectTimeout)
	config.DialFunc = dialer.DialContext
	return cmp.Or(err, p.limitTLSVersions(targets), p.replaceLookup(config, targets))
}

func (p parameters) dialer(timeout time.Duration) (dialer *net.Dialer, err error) {
	number := func(name, unset string) int {
		n, parseErr := strconv.ParseInt(cmp.Or(p.take(name), unset), 10, 32)
		if parseErr != nil {
			err = fmt.Errorf("%s must be an integer", name)
		}
		return int(n)
	}
	// A negative KeepAlive leaves the decision to KeepAliveConfig.
	dialer = &net.Dialer{Timeout: timeout, KeepAlive: -1, KeepAliveConfig: net.KeepAliveConfig{
		Enable:   number("keepalives", "1") != 0,
		Idle:     time.Duration(number("keepalives_idle", "0")) * time.Second,
		Interval: time.Duration(number("keepalives_interval", "0")) * time.Second,
		Count:    number("keepalives_count", "0"),
	}}
	return dialer, err
}

func (p parameters) limitTLSVersions(targets []*pgconn.FallbackConfig) error {
	versions := map[string]uint16{"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}
	lowest, isLowestValid := versions[strings.ToLower(p.take("ssl_min_protocol_version"))]
	highest, isHighestValid := versions[strings.ToLower(p.take("ssl_max_protocol_version"))]
	if !isLowestValid || !isHighestValid {
		return errors.New("ssl_min_protocol_version and ssl_max_protocol_version must be TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3")
	}
	for _, target := range targets {
		if target.TLSConfig != nil {
			target.TLSConfig.MinVersion, target.TLSConfig.MaxVersion = lowest, highest
		}
	}
	return nil
}

// replaceLookup resolves each host to its entry in hostaddr. Certificates are still checked against the host.
func (p parameters) replaceLookup(config *pgconn.Config, targets []*pgconn.FallbackConfig) error {
	list := p.take("hostaddr")
	if list == "" {
		return nil
	}
	// A host appears twice if it is tried with and without TLS.
	hosts := slices.CompactFunc(slices.Clone(targets), func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port })
	addresses := strings.Split(list, ",")
	if len(addresses) != len(hosts) {
		return errors.New("hostaddr must have one address for each host")
	}
	byHost := map[string][]string{}
	for i, h := range hosts {
		byHost[h.Host] = append(byHost[h.Host], cmp.Or(addresses[i], h.Host))
	}
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return byHost[host], nil }
	return nil
}
