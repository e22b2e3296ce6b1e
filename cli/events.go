package cli

import (
	"github.com/urfave/cli/v2"
)

var eventsExamples = map[string]string{}

func (p *program) eventsCommands() []*cli.Command {
	return nil
}
