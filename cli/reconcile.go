package cli

import (
	"github.com/urfave/cli/v2"
)

var reconcileExamples = map[string]string{}

func (p *program) reconcileCommands() []*cli.Command {
	return nil
}
