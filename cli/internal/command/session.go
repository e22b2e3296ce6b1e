package command

import (
	"os/exec"
	"slices"

	"github.com/carillon-scheduler/carillon/client"
)

// Session separates a program from the worker, as cron does. The program inherits neither the
// worker's environment nor its terminal, and can run as another user.
type Session struct {
	// Env holds the program's variables as NAME=value. They are added to those that describe
	// the execution, and a later one replaces an earlier one with the same name.
	Env []string
	// Dir is the working directory. Default: the worker's.
	Dir string
	// User requires a worker that runs as root on Unix. Default: the worker's user.
	User *User
}

// User holds the ids under which a program runs. Groups replaces the worker's supplementary
// groups.
type User struct {
	UID, GID uint32
	Groups   []uint32
}

// command returns the command that runs the program for e, in its own process group.
func (c *Config) command(e *client.Execution) (*exec.Cmd, error) {
	cmd := exec.Command(c.Args[0], c.Args[1:]...)
	cmd.SysProcAttr = ownGroup()
	if c.Session == nil {
		cmd.Env = environment(cmd.Environ(), e, c.Address)
		return cmd, nil
	}
	cmd.Env, cmd.Dir = slices.Concat(environment(nil, e, c.Address), c.Session.Env), c.Session.Dir
	return cmd, detach(cmd, c.Session.User)
}
