package cluster

import (
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node"
)

// EncryptionCommand returns the commands for encryption at rest. They work directly on a data directory, without a server.
func EncryptionCommand() *cmd.Command {
	data := flags.String("data", "Data `DIRECTORY` of the node").Required()
	enable := &cmd.Command{
		Name: "enable", Usage: "Encrypt the existing data directory of a stopped node",
		Description: "Run this on the node's machine while the node is stopped, then start it with --encryption-key-file. Encrypt\n" +
			"a cluster one node at a time to keep it available. A new node needs only the flag.\n\n" +
			"Files are replaced one by one, so the disk needs free space for the largest file plus 16 MiB. If the command is\n" +
			"interrupted, run it again; the node will not start until it has finished. It cannot be undone, and the data\n" +
			"cannot be read without the key.",
		Examples: `# Encrypt the data directory of the stopped node n1.
			carillon encryption enable --data /var/lib/carillon/n1 --encryption-key-file /etc/carillon/data.key`,
		Flags: []flags.Flag{data, encryptionKeyFlag.Required()},
		Action: encryptionAction(func(c *cli.Context) (node.EncryptionStatus, error) {
			logger := output.NoticesOf(c).Logger(slog.LevelWarn)
			return node.EncryptDataDir(c.Context, c.String("data"), c.String("encryption-key-file"), logger)
		}),
	}
	status := &cmd.Command{
		Name: "status", Usage: "Show whether a data directory is encrypted, and with which key",
		Description: "The node may be running. With --encryption-key-file, it also shows whether the directory's key is the file's\n" +
			"current (first) key, a previous key that the next start will replace, or missing from the file.",
		Examples: `# Check that n1 uses the first key of the file, before removing the old key from it.
			carillon encryption status --data /var/lib/carillon/n1 --encryption-key-file /etc/carillon/data.key`,
		Flags: []flags.Flag{data, encryptionKeyFlag},
		Action: encryptionAction(func(c *cli.Context) (node.EncryptionStatus, error) {
			return node.ReadEncryptionStatus(c.String("data"), c.String("encryption-key-file"))
		}),
	}
	return &cmd.Command{
		Name: "encryption", Usage: "Encrypt a node's data directory and check its key",
		Examples: `# Check whether the data directory of n1 is encrypted.
			carillon encryption status --data /var/lib/carillon/n1`,
		Subcommands: []*cmd.Command{enable, status},
	}
}

// encryptionKeyFlag names the key of a data directory.
var encryptionKeyFlag = flags.String("encryption-key-file", "`FILE` with the key of the data directory: 64 hexadecimal digits, as from 'openssl rand -hex 32'").
	FromEnv()

// encryptionAction returns an action that prints the status that run returns.
func encryptionAction(run func(*cli.Context) (node.EncryptionStatus, error)) cmd.Offline {
	return func(c *cli.Context, print *output.Printer) error {
		status, err := run(c)
		if err != nil {
			return err
		}
		return print.Report(status, [][]string{{"state", status.State}, {"key id", cell.OrDash(status.KeyID)}, {"key file", cell.OrDash(status.KeyFile)}})
	}
}
