package exit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/client"
)

// progressError carries how far a command got. That is printed in place of the error if the command was interrupted.
type progressError struct {
	error
	progress string
}

func (e *progressError) Unwrap() error { return e.error }

// WithProgress wraps err in a progressError, unless it is nil.
func WithProgress(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return &progressError{err, fmt.Sprintf(format, args...)}
}

// Continuing is WithProgress for a command that was only waiting for the server to finish what.
func Continuing(err error, what string) error {
	return WithProgress(err, "%s continues on the server", what)
}

// InterruptionLines returns the message of an interrupted command: its progress, or else its error without the text of the
// cancellation, which leaves what it was doing.
func InterruptionLines(ctx context.Context, err error) []string {
	if stopped, ok := errors.AsType[*progressError](err); ok {
		return []string{"interrupted: " + stopped.progress}
	}
	cancellations := []error{context.Cause(ctx), ctx.Err()}
	if call, ok := errors.AsType[*client.Error](err); ok {
		cancellations = slices.Insert(cancellations, 0, error(call))
	}
	lines := Lines(err)
	lines[0] = "interrupted: " + lines[0]
	for i := range lines {
		for _, cancellation := range cancellations {
			lines[i] = strings.Replace(lines[i], ": "+cancellation.Error(), "", 1)
		}
	}
	return lines
}
