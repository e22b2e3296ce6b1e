package cli

import "github.com/urfave/cli/v2"

var accessExamples = map[string]string{}

func (p *program) accessCommands() []*cli.Command { return nil }
