package cli

import (
	"github.com/urfave/cli/v2"
)

// upcomingCommands returns jobs upcoming.
func (p *program) upcomingCommands() []*cli.Command { return nil }

// workersCommands returns the workers command.
func (p *program) workersCommands() []*cli.Command { return nil }

var activityExamples = map[string]string{}
