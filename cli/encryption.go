package cli

import (
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/node"
)

var encryptionExamples = map[string]string{
	"carillon encryption": `# Check whether the data directory of n1 is encrypted.
		carillon encryption status --data /var/lib/carillon/n1`,
	"carillon encryption enable": `# Encrypt the data directory of the stopped node n1.
		carillon encryption enable --data /var/lib/carillon/n1 --encryption-key-file /etc/carillon/data.key`,
	"carillon encryption status": `# Check that n1 uses the first key of the file, before removing the old key from it.
		carillon encryption status --data /var/lib/carillon/n1 --encryption-key-file /etc/carillon/data.key`,
}

// encryptionCommands returns the commands for encryption at rest. They work directly on a data directory, without a server.
func (p *program) encryptionCommands() []*cli.Command {
	enable := &cli.Command{
		Name: "enable", Usage: "Encrypt the existing data directory of a stopped node",
		Description: "Run this on the node's machine while the node is stopped, then start it with --encryption-key-file. Encrypt\n" +
			"a cluster one node at a time to keep it available. A new node needs only the flag.\n\n" +
			"Files are replaced one by one, so the disk needs free space for the largest file plus 16 MiB. If the command is\n" +
			"interrupted, run it again; the node will not start until it has finished. It cannot be undone, and the data\n" +
			"cannot be read without the key.",
		Flags: encryptionFlags(true),
		Action: p.encryptionAction(func(c *cli.Context) (node.EncryptionStatus, error) {
			logger := slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
			return node.EncryptDataDir(c.Context, c.String("data"), c.String("encryption-key-file"), logger)
		}),
	}
	status := &cli.Command{
		Name: "status", Usage: "Show whether a data directory is encrypted, and with which key",
		Description: "The node may be running. With --encryption-key-file, it also shows whether the directory's key is the file's\n" +
			"current (first) key, a previous key that the next start will replace, or missing from the file.",
		Flags: encryptionFlags(false),
		Action: p.encryptionAction(func(c *cli.Context) (node.EncryptionStatus, error) {
			return node.ReadEncryptionStatus(c.String("data"), c.String("encryption-key-file"))
		}),
	}
	return []*cli.Command{{
		Name: "encryption", Usage: "Encrypt a node's data directory and check its key", Subcommands: []*cli.Command{enable, status},
	}}
}

func encryptionFlags(keyRequired bool) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "data", Required: true, Usage: "Data `DIRECTORY` of the node"},
		encryptionKeyFlag(keyRequired),
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "table", Usage: "Output `FORMAT`: table or json"},
	}
}

func encryptionKeyFlag(required bool) cli.Flag {
	return &cli.StringFlag{
		Name: "encryption-key-file", Required: required, EnvVars: []string{"CARILLON_ENCRYPTION_KEY_FILE"},
		Usage: "`FILE` with the key of the data directory: 64 hexadecimal digits, as from 'openssl rand -hex 32'",
	}
}

// encryptionAction returns an action that prints the status that run returns.
func (p *program) encryptionAction(run func(*cli.Context) (node.EncryptionStatus, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := checkArguments(c, ""); err != nil {
			return err
		}
		print, err := newPrinter(c, p.stdout)
		if err != nil {
			return err
		}
		status, err := run(c)
		if err != nil {
			return err
		}
		return print.encryptionStatus(status)
	}
}

func (p *printer) encryptionStatus(s node.EncryptionStatus) error {
	if !p.json {
		return p.table([][]string{{"state", s.State}, {"key id", orDash(s.KeyID)}, {"key file", orDash(s.KeyFile)}})
	}
	body, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("encode status: %w", err)
	}
	_, err = fmt.Fprintf(p.w, "%s\n", body)
	return err
}
