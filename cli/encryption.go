package cli

import "github.com/urfave/cli/v2"

var encryptionExamples = map[string]string{}

func (p *program) encryptionCommands() []*cli.Command { return nil }
