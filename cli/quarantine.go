package cli

import (
	"github.com/urfave/cli/v2"
)

var quarantineExamples = map[string]string{}

func (p *program) quarantineCommands() []*cli.Command {
	return nil
}
