package clusterinit

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// InstallCommand declares the cluster install command.
func InstallCommand() *cmd.Command {
	return &cmd.Command{
		Name: "install", Usage: "Update a node's installed files with those from a later 'cluster init'",
		Description: "Run it on the node's machine. It replaces the certificates, the cluster secrets and the generated part of\n" +
			"carillon.yaml, and adds missing files. It keeps the node's own settings, its data key, its admin token and every other\n" +
			"file. It refuses the files of another node or cluster, and is safe to repeat.",
		Examples: `# Update this machine's node from a copy of prod/n1.
			carillon cluster install --from n1 --to /etc/carillon`,
		Flags: []flags.Flag{
			flags.String("from", "The node's `DIRECTORY` that 'cluster init' has written").Required(),
			flags.String("to", "`DIRECTORY` with the files that the node uses").Default(unitConfigDir),
		},
		Action: cmd.Offline(install),
	}
}

// installedLast are the files that are written after all others, in this order. The old authorities identify the old certificate as the
// cluster's if the command is interrupted, and the configuration names the other files.
var installedLast = []string{authorityFile, configFile}

// installReport is the output of cluster install.
type installReport struct {
	Written []string `json:"written,omitempty"`
	Removed []string `json:"removed,omitempty"`
	// Kept names the installed files that differ from the new ones, and stay.
	Kept []string `json:"kept,omitempty"`
}

func install(c *cli.Context, print *output.Printer) error {
	u, err := readUpdate(c.String("from"), c.String("to"))
	if err != nil {
		return err
	}
	changes, kept, err := u.plan(print.Warnf)
	if err != nil {
		return fmt.Errorf("%w; nothing was installed", err)
	}
	r := installReport{Kept: kept}
	r.Written = slices.Sorted(maps.Keys(changes))
	slices.SortStableFunc(r.Written, func(a, b string) int { return slices.Index(installedLast, a) - slices.Index(installedLast, b) })
	for _, name := range r.Written {
		if err := installFile(u.installed.dir, name, changes[name]); err != nil {
			return fmt.Errorf("%w; run the command again before you restart the node", err)
		}
	}
	if u.hasConfig() {
		removed, err := removeUnusedSecret(u.installed.dir)
		if err != nil {
			return err
		}
		if removed {
			r.Removed = []string{additionalSecretFile}
		}
	}
	list := func(names []string) string { return cell.OrDash(strings.Join(names, ", ")) }
	return print.Report(r, [][]string{{"written", list(r.Written)}, {"removed", list(r.Removed)}, {"kept", list(r.Kept)}})
}

// installFile atomically writes a file in dir that the node's user can read, also if root runs the command. It keeps the owner and
// mode of the file that it replaces. A new file gets those of the data key.
func installFile(dir, name string, content []byte) error {
	path := filepath.Join(dir, name)
	model, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		model, err = modelForNewFile(dir)
	}
	if err != nil {
		return err
	}
	draft := atomicfile.UniqueName(path)
	file, err := atomicfile.Begin(path, draft, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err == nil {
		err = errors.Join(copyOwner(model, draft), os.Chmod(draft, model.Mode().Perm()))
	}
	if err != nil {
		return errors.Join(err, file.Discard())
	}
	return file.Commit()
}

// modelForNewFile returns a secret file in dir, whose owner and mode suit any other.
func modelForNewFile(dir string) (info fs.FileInfo, err error) {
	for _, name := range []string{dataKeyFile, secretFile, certKeyFile} {
		info, err = os.Stat(filepath.Join(dir, name))
		if err == nil {
			break
		}
	}
	return info, err
}
