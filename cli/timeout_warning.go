package cli

import (
	"slices"

	"github.com/urfave/cli/v2"
)

// warnOfCommandTimeout warns if --timeout is given to a command that defines a job, where it is easily taken for the job's time
// limit. It says nothing if the user evidently knows the difference, or if --timeout limits a wait.
func (p *program) warnOfCommandTimeout(c *cli.Context) {
	definesJob := slices.ContainsFunc(c.Command.Flags, func(f cli.Flag) bool { return f.Names()[0] == "max-attempts" })
	if definesJob && c.IsSet("timeout") && !c.IsSet("attempt-timeout") && !c.Bool("wait") {
		p.warn("--timeout limits only how long this command waits for the server; to limit how long the job may run, use --attempt-timeout %s",
			c.Duration("timeout"))
	}
}
