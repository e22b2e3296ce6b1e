package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

// runUntilStopped lists the commands for which a signal can be the normal end. They choose their own exit code.
var runUntilStopped = []string{
	"carillon serve", "carillon work", "carillon relay", "carillon demo", "carillon cluster local", "carillon events tail", "carillon events relay",
}

// failingIfInterrupted makes an interrupted command fail even if its action returns nil, so that no partial result passes for a
// complete one.
func failingIfInterrupted(name string, action cli.ActionFunc) cli.ActionFunc {
	if slices.Contains(runUntilStopped, name) {
		return action
	}
	return func(c *cli.Context) error { return cmp.Or(action(c), c.Err()) }
}

// progressError carries how far a command got. That is printed in place of the error if the command was interrupted.
type progressError struct {
	error
	progress string
}

func (e *progressError) Unwrap() error { return e.error }

// withProgress wraps err in a progressError, unless it is nil.
func withProgress(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return &progressError{err, fmt.Sprintf(format, args...)}
}

// continuing is withProgress for a command that was only waiting for the server to finish what.
func continuing(err error, what string) error {
	return withProgress(err, "%s continues on the server", what)
}

// interruptionLines returns the message of an interrupted command: its progress, or else its error without the text of the
// cancellation, which leaves what it was doing.
func interruptionLines(ctx context.Context, err error) []string {
	if stopped, ok := errors.AsType[*progressError](err); ok {
		return []string{"interrupted: " + stopped.progress}
	}
	cancellations := []error{context.Cause(ctx), ctx.Err()}
	if call, ok := errors.AsType[*client.Error](err); ok {
		cancellations = slices.Insert(cancellations, 0, error(call))
	}
	lines := errorLines(err)
	lines[0] = "interrupted: " + lines[0]
	for i := range lines {
		for _, cancellation := range cancellations {
			lines[i] = strings.Replace(lines[i], ": "+cancellation.Error(), "", 1)
		}
	}
	return lines
}
