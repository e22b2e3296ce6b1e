package cli

import (
	"github.com/urfave/cli/v2"
)

var restoreExamples = map[string]string{}

func (p *program) restoreCommands() []*cli.Command {
	return nil
}
