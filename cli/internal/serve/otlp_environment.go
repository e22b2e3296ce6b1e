package serve

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"

	"golang.org/x/net/http/httpguts"
)

const (
	protocolGRPC = "grpc"
	protocolHTTP = "http/protobuf"
)

// variable is an environment variable. An empty value means that it is not set.
type variable struct{ name, value string }

func lookup(name string) variable { return variable{name, strings.TrimSpace(os.Getenv(name))} }

// exporterSetting returns the exporter's variable for traces if that is set, and otherwise the one for all signals.
func exporterSetting(suffix string) variable {
	if v := lookup("OTEL_EXPORTER_OTLP_TRACES_" + suffix); v.value != "" {
		return v
	}
	return lookup("OTEL_EXPORTER_OTLP_" + suffix)
}

// readEnvironment returns the protocol to export with, or "" if tracing is off.
//
// The SDK reads the variables itself, but replaces a bad value with the default. It would then send traces to the wrong place or without
// credentials, so a mistake in those settings is an error.
func readEnvironment(logger *slog.Logger) (protocol string, err error) {
	if !wantsOTLP(logger) {
		return "", nil
	}
	normalizeOptions(logger)
	protocol = cmp.Or(exporterSetting("PROTOCOL").value, protocolHTTP)
	if protocol == protocolGRPC {
		addScheme(exporterSetting("ENDPOINT"))
	}
	return protocol, errors.Join(
		checkEndpoint(exporterSetting("ENDPOINT"), protocol),
		checkHeaders(lookup("OTEL_EXPORTER_OTLP_HEADERS")),
		checkHeaders(lookup("OTEL_EXPORTER_OTLP_TRACES_HEADERS")),
		checkAuthority(exporterSetting("CERTIFICATE")),
		checkKeyPair(exporterSetting("CLIENT_CERTIFICATE"), exporterSetting("CLIENT_KEY")),
	)
}

// wantsOTLP reports whether tracing is on, and warns of the other exporters that are listed.
func wantsOTLP(logger *slog.Logger) (wanted bool) {
	if lookup("OTEL_SDK_DISABLED").is("true") {
		return false
	}
	exporters := lookup("OTEL_TRACES_EXPORTER")
	for name := range strings.SplitSeq(strings.ToLower(exporters.value), ",") {
		switch name = strings.TrimSpace(name); name {
		case "otlp":
			wanted = true
		case "none":
			return false
		case "":
		default:
			logger.Warn("ignoring an unsupported trace exporter", "variable", exporters.name, "value", name, "expected", "otlp or none")
		}
	}
	return wanted || exporters.value == "" && exporterSetting("ENDPOINT").value != ""
}

func (v variable) is(value string) bool { return strings.EqualFold(v.value, value) }

// addScheme turns HOST:PORT, which the specification allows for gRPC, into the URL that the SDK needs.
func addScheme(endpoint variable) {
	switch {
	case endpoint.value == "" || strings.Contains(endpoint.value, "/"):
	case exporterSetting("INSECURE").is("true"):
		endpoint.set("http://" + endpoint.value)
	default:
		endpoint.set("https://" + endpoint.value)
	}
}

// checkEndpoint leaves the value out of its error, because a URL may contain a password.
func checkEndpoint(v variable, protocol string) error {
	u, err := url.Parse(v.value)
	if v.value == "" || err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" {
		return nil
	}
	example := "http://localhost:4318"
	if protocol == protocolGRPC {
		example = "http://localhost:4317"
	}
	return fmt.Errorf("%s must be an http or https URL, such as %s", v.name, example)
}

// checkHeaders leaves the value out of its error, because it usually contains a secret.
func checkHeaders(v variable) error {
	if v.value == "" {
		return nil
	}
	for i, pair := range strings.Split(v.value, ",") {
		name, escaped, found := strings.Cut(pair, "=")
		value, err := url.PathUnescape(escaped)
		if !found || err != nil || !httpguts.ValidHeaderFieldName(strings.TrimSpace(name)) || !httpguts.ValidHeaderFieldValue(value) {
			return fmt.Errorf("%s must be a list such as a=1,b=2 with percent-encoded values; entry %d is not", v.name, i+1)
		}
	}
	return nil
}

func checkAuthority(v variable) error {
	if v.value == "" {
		return nil
	}
	pem, err := os.ReadFile(v.value)
	if err != nil {
		return fmt.Errorf("%s: %w", v.name, err)
	}
	if !x509.NewCertPool().AppendCertsFromPEM(pem) {
		return fmt.Errorf("%s: %s contains no PEM certificate", v.name, v.value)
	}
	return nil
}

func checkKeyPair(cert, key variable) error {
	if cert.value == "" && key.value == "" {
		return nil
	}
	if cert.value == "" || key.value == "" {
		return fmt.Errorf("%s and %s must be set together", cert.name, key.name)
	}
	if _, err := tls.LoadX509KeyPair(cert.value, key.value); err != nil {
		return fmt.Errorf("%s and %s: %w", cert.name, key.name, err)
	}
	return nil
}
