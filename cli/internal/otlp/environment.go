package otlp

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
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
// The SDK reads the variables itself, but replaces a bad value with the default. It would then send traces to the wrong place, without
// credentials, or for every call instead of a few. So they are checked here first.
func readEnvironment() (protocol string, err error) {
	disabled, exporter, endpoint := lookup("OTEL_SDK_DISABLED"), lookup("OTEL_TRACES_EXPORTER"), exporterSetting("ENDPOINT")
	if disabled.is("true") || exporter.is("none") || exporter.value == "" && endpoint.value == "" {
		return "", nil
	}
	chosen := exporterSetting("PROTOCOL")
	protocol = protocolHTTP
	if chosen.is(protocolGRPC) {
		protocol = protocolGRPC
	}
	return protocol, errors.Join(
		disabled.oneOf("true", "false"),
		exporter.oneOf("otlp", "none"),
		chosen.oneOf(protocolGRPC, protocolHTTP),
		checkEndpoint(endpoint, protocol),
		checkHeaders(lookup("OTEL_EXPORTER_OTLP_HEADERS")),
		checkHeaders(lookup("OTEL_EXPORTER_OTLP_TRACES_HEADERS")),
		checkCompression(exporterSetting("COMPRESSION")),
		exporterSetting("INSECURE").oneOf("true", "false"),
		exporterSetting("TIMEOUT").number(),
		checkAuthority(exporterSetting("CERTIFICATE")),
		checkKeyPair(exporterSetting("CLIENT_CERTIFICATE"), exporterSetting("CLIENT_KEY")),
		checkSampler(lookup("OTEL_TRACES_SAMPLER"), lookup("OTEL_TRACES_SAMPLER_ARG")),
		lookup("OTEL_BSP_SCHEDULE_DELAY").number(),
		lookup("OTEL_BSP_EXPORT_TIMEOUT").number(),
		lookup("OTEL_BSP_MAX_QUEUE_SIZE").number(),
		lookup("OTEL_BSP_MAX_EXPORT_BATCH_SIZE").number(),
	)
}

func (v variable) is(value string) bool { return strings.EqualFold(v.value, value) }

func (v variable) oneOf(values ...string) error {
	if v.value == "" || slices.ContainsFunc(values, v.is) {
		return nil
	}
	last := len(values) - 1
	return fmt.Errorf("%s must be %s or %s, is %q", v.name, strings.Join(values[:last], ", "), values[last], v.value)
}

func (v variable) number() error {
	if n, err := strconv.ParseInt(v.value, 10, 32); v.value != "" && (err != nil || n < 1) {
		return fmt.Errorf("%s must be a positive integer without a unit (times are in milliseconds), is %q", v.name, v.value)
	}
	return nil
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

func checkCompression(v variable) error {
	if v.value != "" && v.value != "gzip" && v.value != "none" { // the SDK compares this one case-sensitively
		return fmt.Errorf("%s must be gzip or none, is %q", v.name, v.value)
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

func checkSampler(sampler, arg variable) error {
	if !sampler.is("traceidratio") && !sampler.is("parentbased_traceidratio") {
		return sampler.oneOf("always_on", "always_off", "traceidratio", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio")
	}
	if ratio, err := strconv.ParseFloat(arg.value, 64); arg.value != "" && (err != nil || !(ratio >= 0 && ratio <= 1)) {
		return fmt.Errorf("%s must be a number from 0 to 1, is %q", arg.name, arg.value)
	}
	return nil
}
