package flags

import (
	"io"
	"log/slog"
	"os"
	"os/user"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// Flags that several groups of commands have.
var (
	Output          = String("output", "Output `FORMAT`: table or json").Alias("o").Default("table")
	Limit           = Int("limit", "Print at most `N` results; 0 means all").Default(100)
	ExpectedVersion = Uint64("expected-version", "Fail unless the current version is `VERSION`").DefaultText("any").Sets("expected_version")
	IdempotencyKey  = String("idempotency-key", "Idempotency `KEY` that makes the command safe to repeat (default: random)")
	LogLevel        = String("log-level", "Log `LEVEL`: debug, info, warn or error").Default("info")
	LogFormat       = String("log-format", "Log `FORMAT`: text or json").Default("text")
)

// NewPrinter returns the printer that --output selects.
func NewPrinter(c *cli.Context) (*output.Printer, error) {
	switch format := c.String("output"); format {
	case "table":
		return &output.Printer{Out: c.App.Writer, IsTerminal: input.IsTerminal(c.App.Writer), Notices: output.NoticesOf(c)}, nil
	case "json":
		return &output.Printer{Out: output.JSONWriter{W: c.App.Writer}, JSON: true, Notices: output.NoticesOf(c)}, nil
	default:
		return nil, exit.Usagef(c, "--output must be table or json, is %q", format)
	}
}

// NewLogger returns the logger to standard error that --log-level and --log-format select.
func NewLogger(c *cli.Context) (*slog.Logger, error) { return NewLoggerTo(c, c.App.ErrWriter) }

// NewLoggerTo is NewLogger with another destination.
func NewLoggerTo(c *cli.Context, out io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.String("log-level"))); err != nil {
		return nil, exit.Usagef(c, "--log-level must be debug, info, warn or error, is %q", c.String("log-level"))
	}
	switch format := c.String("log-format"); format {
	case "text":
		return output.Notices{Err: out}.Logger(level), nil
	case "json":
		return slog.New(slog.NewJSONHandler(out, &slog.HandlerOptions{Level: level})), nil
	default:
		return nil, exit.Usagef(c, "--log-format must be text or json, is %q", format)
	}
}

// ReadBy returns the value of --by, which defaults to the current user and host.
func ReadBy(c *cli.Context) string {
	if c.IsSet("by") {
		return c.String("by")
	}
	return whoAmI()
}

// whoAmI returns user@host, omitting a part that cannot be determined.
func whoAmI() string {
	var parts []string
	if u, err := user.Current(); err == nil {
		parts = append(parts, u.Username)
	}
	if host, err := os.Hostname(); err == nil {
		parts = append(parts, host)
	}
	return strings.Join(parts, "@")
}
