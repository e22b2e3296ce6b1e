package cli

import (
	"slices"

	"github.com/urfave/cli/v2"
)

var backupExamples = map[string]string{}

func (p *program) backupCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "backup", Usage: "Back up a running cluster, and verify or restore backups",
		Subcommands: slices.Concat(p.restoreCommands(), p.quarantineCommands()),
	}}
}
