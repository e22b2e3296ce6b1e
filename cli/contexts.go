package cli

import "github.com/urfave/cli/v2"

var contextExamples = map[string]string{}

func (p *program) contextCommands() []*cli.Command { return nil }
