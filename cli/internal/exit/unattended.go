package exit

import "errors"

type unattendedError struct{ error }

func (e unattendedError) Unwrap() error { return e.error }

// Unattended marks the error of a server, whose process must end with the right code even if nobody reads its standard error. Otherwise
// its supervisor would not restart it. It returns nil if err is nil.
func Unattended(err error) error {
	if err == nil {
		return nil
	}
	return unattendedError{err}
}

// IsUnattended reports whether err was marked by Unattended.
func IsUnattended(err error) bool { return errors.As(err, new(unattendedError)) }
