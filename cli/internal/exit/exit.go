// Package exit maps a command's error to its exit code and message. The command groups create its errors, and package cmd reports
// them. It keeps no state.
package exit

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
)

// Exit codes. docs/reference/cli.md describes them.
const (
	OK            = 0
	Failed        = 1
	Usage         = 2
	Differs       = 2 // apply --dry-run --exit-code found differences
	NotFound      = 3
	Conflict      = 4
	Unavailable   = 5
	Precondition  = 6
	Denied        = 7
	Unsuccessful  = 8   // an awaited execution ended without success
	NotFinished   = 9   // an awaited execution had not ended when the wait did
	NeedsDecision = 10  // cluster repair found damage that a person must decide about
	Storage       = 70  // a node whose storage fails while it runs exits with the same code
	NotRunnable   = 126 // 126 and 127 follow the shell's convention
	NoProgram     = 127
	Interrupted   = 130
)

// Code maps a command's error to its exit code.
func Code(ctx context.Context, err error) int {
	var (
		wrong   *verifyError
		misused *UsageError
		failed  *client.Error
		coded   cli.ExitCoder
	)
	switch {
	case errors.Is(err, ErrDiffers):
		return Differs
	case errors.Is(err, ErrUnsuccessful):
		return Unsuccessful
	case errors.Is(err, client.ErrNotFinished):
		return NotFinished
	case errors.Is(err, nodeerr.ErrStorageFailed):
		return Storage
	case errors.Is(err, ErrNeedsDecision):
		return NeedsDecision
	case errors.As(err, &wrong):
		return Failed
	case IsNoProgram(err):
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			return NoProgram
		}
		return NotRunnable
	case errors.As(err, &coded), // returned by the parser for help on an unknown command
		errors.As(err, &misused), errors.Is(err, client.ErrInvalid), isParserError(err):
		return Usage
	case errors.Is(err, client.ErrNotFound):
		return NotFound
	case errors.Is(err, client.ErrAlreadyExists), errors.Is(err, client.ErrVersionConflict):
		return Conflict
	case errors.Is(err, client.ErrFailedPrecondition), errors.Is(err, nodeerr.ErrNoRescue):
		return Precondition
	case errors.Is(err, client.ErrUnauthenticated), errors.Is(err, client.ErrPermissionDenied):
		return Denied
	case ctx.Err() != nil:
		return Interrupted
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, client.ErrOverloaded), isUnreachable(err),
		errors.As(err, &failed) && failed.Code == connect.CodeDeadlineExceeded:
		return Unavailable
	default:
		return Failed
	}
}

// verifyError reports that verification found damage. It takes precedence over request errors when choosing the exit code.
type verifyError struct{ error }

// Damaged marks err as a finding of a verification.
func Damaged(err error) error { return &verifyError{err} }

// IsNoProgram reports whether err means that the work command cannot find or execute its program.
func IsNoProgram(err error) bool {
	var missing *exec.Error
	return errors.As(err, &missing)
}

// isParserError reports whether err is the parser's error for a missing required flag, whose type is not exported.
func isParserError(err error) bool {
	return strings.HasPrefix(err.Error(), "Required flag")
}

// UsageError reports an invalid command line.
type UsageError struct {
	// Command is the command whose --help is suggested, and Text is the message.
	Command, Text string
}

func (e *UsageError) Error() string { return e.Text }

// Usagef returns a UsageError that points to the help of the running command.
func Usagef(c *cli.Context, format string, args ...any) error {
	return &UsageError{Command: c.Command.HelpName, Text: fmt.Sprintf(format, args...)}
}

// NextStep returns a remedy for errors whose message does not include one, or "".
func NextStep(err error) string {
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
	case errors.Is(err, nodeerr.ErrDataDirInUse):
		return "Only one server can use a data directory at a time. Stop the other server, or choose another directory with --data."
	}
	return ""
}

// isUnreachable reports whether err is a failure to connect.
func isUnreachable(err error) bool {
	var dial *net.OpError
	return errors.As(err, &dial) && dial.Op == "dial"
}

// ErrDiffers signals that a dry run found differences. It sets the exit code and prints no message.
var ErrDiffers = errors.New("")

// ErrNeedsDecision marks damage that no repetition of the command repairs.
var ErrNeedsDecision = errors.New("a person must decide about the losses or obstacles listed")

// ErrUnsuccessful reports that an awaited execution ended in a state other than succeeded.
var ErrUnsuccessful = errors.New("ended without success")

// Redacted refuses to export an item without its protected fields. Such a file would be a useless backup, and applying
// it would erase the payloads.
func Redacted(kind, id string) error {
	return fmt.Errorf("export %s %s: %w: an export needs permission to read payloads", kind, id, client.ErrPermissionDenied)
}
