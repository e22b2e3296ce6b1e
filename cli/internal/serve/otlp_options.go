package serve

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
)

// option is a variable that has a usable default. The OpenTelemetry specification says to ignore an unsupported value with a warning,
// since the variables are often set for all programs of a machine or namespace.
type option struct {
	name string
	// check returns what the value must be, or "" if it is supported.
	check func(value string) (expected string)
}

var exporterPrefixes = []string{"OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_"}

func options() []option {
	all := []option{
		{"OTEL_SDK_DISABLED", oneOf("true", "false")},
		{"OTEL_TRACES_SAMPLER", oneOf("always_on", "always_off", "traceidratio",
			"parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio")},
		{"OTEL_TRACES_SAMPLER_ARG", samplerArgument},
		{"OTEL_BSP_SCHEDULE_DELAY", atLeast(1)}, // with 0, the SDK would spin
		{"OTEL_BSP_EXPORT_TIMEOUT", atLeast(0)},
		{"OTEL_BSP_MAX_QUEUE_SIZE", atLeast(1)},
		{"OTEL_BSP_MAX_EXPORT_BATCH_SIZE", atLeast(1)},
	}
	for _, prefix := range exporterPrefixes {
		all = append(all,
			option{prefix + "PROTOCOL", oneOf(protocolGRPC, protocolHTTP)}, option{prefix + "COMPRESSION", oneOf("gzip", "none")},
			option{prefix + "INSECURE", oneOf("true", "false")}, option{prefix + "TIMEOUT", atLeast(0)})
	}
	return all
}

// normalizeOptions removes unsupported values from the environment, where the SDK reads them, and puts the others in lower case.
func normalizeOptions(logger *slog.Logger) {
	for _, o := range options() {
		v := lookup(o.name)
		value := strings.ToLower(v.value)
		if expected := o.check(value); value != "" && expected != "" {
			logger.Warn("ignoring an unsupported tracing setting", "variable", v.name, "value", v.value, "expected", expected)
			value = ""
		}
		v.set(value)
	}
	for _, prefix := range exporterPrefixes {
		headers := lookup(prefix + "HEADERS")
		headers.set(strings.Trim(headers.value, ",")) // as left by appending to an empty variable
	}
}

// set changes the variable for the SDK. That cannot fail, because its name is valid and its value comes from the environment.
func (v variable) set(value string) {
	if value == "" {
		_ = os.Unsetenv(v.name)
	} else {
		_ = os.Setenv(v.name, value)
	}
}

func oneOf(values ...string) func(string) string {
	return func(value string) string {
		if slices.Contains(values, value) {
			return ""
		}
		return "one of " + strings.Join(values, ", ")
	}
}

func atLeast(least int64) func(string) string {
	return func(value string) string {
		if n, err := strconv.ParseInt(value, 10, 32); err == nil && n >= least {
			return ""
		}
		return fmt.Sprintf("an integer of at least %d without a unit; times are in milliseconds", least)
	}
}

func samplerArgument(value string) string {
	ratio, err := strconv.ParseFloat(value, 64)
	if err == nil && ratio >= 0 && ratio <= 1 || !strings.HasSuffix(lookup("OTEL_TRACES_SAMPLER").value, "traceidratio") {
		return ""
	}
	return "a number from 0 to 1"
}
