package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"
)

// Exit codes. docs/reference/cli.md describes them.
const (
	exitOK            = 0
	exitFailed        = 1
	exitUsage         = 2
	exitDiffers       = 2 // apply --dry-run --exit-code found differences
	exitNotFound      = 3
	exitConflict      = 4
	exitUnavailable   = 5
	exitPrecondition  = 6
	exitDenied        = 7
	exitUnsuccessful  = 8   // an awaited execution ended without success
	exitNotFinished   = 9   // an awaited execution had not ended when the wait did
	exitNeedsDecision = 10  // cluster repair found damage that a person must decide about
	exitStorage       = 70  // a node whose storage fails while it runs exits with the same code
	exitNotRunnable   = 126 // 126 and 127 follow the shell's convention
	exitNoProgram     = 127
	exitInterrupted   = 130
)

// exitCode maps a command's error to its exit code.
func exitCode(ctx context.Context, err error) int {
	var (
		wrong   *verifyError
		misused *usageError
		failed  *client.Error
		coded   cli.ExitCoder
	)
	switch {
	case errors.Is(err, errDiffers):
		return exitDiffers
	case errors.Is(err, errUnsuccessful):
		return exitUnsuccessful
	case errors.Is(err, client.ErrNotFinished):
		return exitNotFinished
	case errors.Is(err, node.ErrStorageFailed):
		return exitStorage
	case errors.Is(err, errNeedsDecision):
		return exitNeedsDecision
	case errors.As(err, &wrong):
		return exitFailed
	case isNoProgram(err):
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			return exitNoProgram
		}
		return exitNotRunnable
	case errors.As(err, &coded), // returned by the parser for help on an unknown command
		errors.As(err, &misused), errors.Is(err, client.ErrInvalid), isParserError(err):
		return exitUsage
	case errors.Is(err, client.ErrNotFound):
		return exitNotFound
	case errors.Is(err, client.ErrAlreadyExists), errors.Is(err, client.ErrVersionConflict):
		return exitConflict
	case errors.Is(err, client.ErrFailedPrecondition), errors.Is(err, node.ErrNoRescue):
		return exitPrecondition
	case errors.Is(err, client.ErrUnauthenticated), errors.Is(err, client.ErrPermissionDenied):
		return exitDenied
	case ctx.Err() != nil:
		return exitInterrupted
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, client.ErrOverloaded), isUnreachable(err),
		errors.As(err, &failed) && failed.Code == connect.CodeDeadlineExceeded:
		return exitUnavailable
	default:
		return exitFailed
	}
}

// verifyError reports that verification found damage. It takes precedence over request errors when choosing the exit code.
type verifyError struct{ error }

// isNoProgram reports whether err means that the work command cannot find or execute its program.
func isNoProgram(err error) bool {
	var missing *exec.Error
	return errors.As(err, &missing)
}

// isParserError reports whether err is the parser's error for a missing required flag, whose type is not exported.
func isParserError(err error) bool {
	return strings.HasPrefix(err.Error(), "Required flag")
}

// usageError reports an invalid command line.
type usageError struct {
	// command is the command whose --help is suggested, and text is the message.
	command, text string
}

func (e *usageError) Error() string { return e.text }

func usage(c *cli.Context, format string, args ...any) error {
	return &usageError{command: c.Command.HelpName, text: fmt.Sprintf(format, args...)}
}

func onUsageError(c *cli.Context, err error, _ bool) error {
	name, flags := c.App.Name, c.App.Flags
	if c.Command != nil && c.Command.HelpName != "" {
		name, flags = c.Command.HelpName, c.Command.Flags
	}
	return &usageError{command: name, text: parserText(err.Error(), flags)}
}

// parserText rewrites the flag parser's error messages in this program's style.
func parserText(text string, flags []cli.Flag) string {
	if typed, ok := strings.CutPrefix(text, "flag provided but not defined: "); ok {
		var known []string
		for _, f := range flags {
			known = append(known, dashed(f.Names()[0]))
		}
		typed = dashed(strings.TrimLeft(typed, "-"))
		return fmt.Sprintf("unknown flag %s%s", typed, didYouMean(typed, known))
	}
	if flag, ok := strings.CutPrefix(text, "flag needs an argument: "); ok {
		return dashed(strings.TrimLeft(flag, "-")) + " needs a value"
	}
	value, rest, ok := strings.Cut(strings.TrimPrefix(text, "invalid value "), " for flag -")
	flag, reason, _ := strings.Cut(rest, ": ")
	switch {
	case !ok:
		return text
	case strings.HasSuffix(reason, "value out of range"):
		return fmt.Sprintf("%s: %s is out of range", dashed(flag), value)
	case !strings.HasPrefix(reason, "parse error") && !strings.HasPrefix(reason, "strconv."): // from a number flag or a number slice flag
		return text
	}
	for _, f := range flags {
		if !slices.Contains(f.Names(), flag) {
			continue
		}
		if _, isDuration := parsedFlag(f).(*cli.DurationFlag); isDuration {
			return fmt.Sprintf("%s: %s is not a duration such as 90s or 1h30m", dashed(flag), value)
		}
		if _, isSetting := f.(setting); isSetting && strings.HasSuffix(flag, "-bytes") {
			return fmt.Sprintf("%s: %s is not a size such as 2GiB, 500MB or 4096", dashed(flag), value)
		}
	}
	return fmt.Sprintf("%s: %s is not a number", dashed(flag), value)
}

// dashed returns a flag's name with its leading dashes.
func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// nextStep returns a remedy for errors whose message does not include one, or "".
func nextStep(err error) string {
	var unverified *tls.CertificateVerificationError
	var failed *client.Error
	switch {
	case errors.As(err, &unverified):
		return "Give the certificate of the server's authority with --tls-ca, and use an address that the server's certificate names."
	case errors.Is(err, client.ErrTLS):
		return "" // the message has the remedy
	case errors.Is(err, client.ErrUnauthenticated):
		return "Give a valid token with --token-file or $CARILLON_TOKEN, or select a context with --context. " +
			"An admin can create a token with 'carillon tokens create'."
	case errors.Is(err, client.ErrPermissionDenied):
		return "'carillon auth whoami' shows your grants. Check --tenant and the queue, or ask an admin for wider grants."
	case errors.As(err, &failed) && failed.Code == connect.CodeUnimplemented:
		return "The server may be older than this command. 'carillon cluster status' shows its version."
	case isUnreachable(err):
		return "Is a server running at that address? Start one with 'carillon serve', or choose another with --addr or $CARILLON_ADDR (--target for bench)."
	case errors.Is(err, node.ErrDataDirInUse):
		return "Only one server can use a data directory at a time. Stop the other server, or choose another directory with --data."
	}
	return ""
}

// isUnreachable reports whether err is a failure to connect.
func isUnreachable(err error) bool {
	var dial *net.OpError
	return errors.As(err, &dial) && dial.Op == "dial"
}
