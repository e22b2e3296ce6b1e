//go:build !unix

package command

import (
	"errors"
	"os/exec"
)

// detach refuses another user, since this platform cannot switch to one.
func detach(_ *exec.Cmd, u *User) error {
	if u != nil {
		return errors.New("a program can run as another user only on Unix")
	}
	return nil
}
