package cli

import "github.com/urfave/cli/v2"

var auditExamples = map[string]string{}

func (p *program) auditCommands() []*cli.Command { return nil }
