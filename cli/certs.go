package cli

import "github.com/urfave/cli/v2"

var certsExamples = map[string]string{}

func (p *program) certsCommands() []*cli.Command { return nil }
