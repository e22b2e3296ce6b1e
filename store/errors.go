package store

import (
	"errors"
	"fmt"
	"strings"
)

// ErrDamaged is wrapped by the errors that report a missing, truncated or corrupt file of the database. Opening it again
// does not help: the directory has to be replaced.
var ErrDamaged = errors.New("the store is damaged")

var errEncrypted = errors.New("the store is encrypted, and no key was given")

// badHeaderText follows the name of an encrypted file in an error.
const badHeaderText = "has a corrupt encryption header, or was not encrypted with this store's key"

// maxErrorBytes limits the text of an error that comes from Pebble.
const maxErrorBytes = 300

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, oneLine{fmt.Errorf(format, args...)})
}

// oneLine shortens an error to the start of its first line. Pebble's errors can hold stack traces and directory listings.
type oneLine struct{ error }

func (e oneLine) Unwrap() error { return e.error }

func (e oneLine) Error() string {
	text, _, _ := strings.Cut(e.error.Error(), "\n")
	if len(text) > maxErrorBytes {
		return strings.ToValidUTF8(text[:maxErrorBytes], "") + "..."
	}
	return text
}

// fatalMessage is what Pebble passed to Logger.Fatalf, with the error among its arguments.
type fatalMessage struct {
	text  string
	cause error
}

func (e fatalMessage) Error() string { return e.text }
func (e fatalMessage) Unwrap() error { return e.cause }
