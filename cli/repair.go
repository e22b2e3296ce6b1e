package cli

import (
	"github.com/urfave/cli/v2"
)

var repairExamples = map[string]string{}

func (p *program) repairCommands() []*cli.Command {
	return nil
}
