package cli

import (
	"github.com/urfave/cli/v2"
)

// convertCommands returns the convert command.
func (p *program) convertCommands() []*cli.Command { return nil }

var convertExamples = map[string]string{}
