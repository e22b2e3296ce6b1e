package clusterinit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// layoutFlags maps settings to the flags that own them. The kit's recovery commands would be wrong if its settings replaced these.
var layoutFlags = map[string]string{
	"name": "node", "advertise": "node", "peers": "node", "locality": "node",
	"home-region": "region", "standby-region": "standby-region", "data": "data",
	"archive-to": "archive-to", "archive-s3-endpoint": "archive-s3-endpoint", "archive-s3-region": "archive-s3-region",
	"archive-s3-profile": "archive-s3-profile", "archive-s3-use-role": "archive-s3-use-role",
}

// readSettings checks the kit's settings, and loads the files that they name.
func (k *kit) readSettings(ctx context.Context) (err error) {
	path := k.path(settingsFile)
	if k.settings, err = input.ReadConfig(path); err != nil {
		return err
	}
	if err := parseAsServe(ctx, path); err != nil {
		return err
	}
	for _, e := range k.settings {
		if flag, owned := layoutFlags[e.Key]; owned {
			return fmt.Errorf("%s:%d: %s: remove this line, and give --%s to this command instead", path, e.Line, e.Key, flag)
		}
		if e.Key == "archive-recipient" && !strings.Contains(strings.Join(e.Values, ","), k.recipient) {
			return fmt.Errorf("%s:%d: %s: must also list %s, or the kit's %s cannot read the archive", path, e.Line, e.Key, k.recipient, archiveKeyFile)
		}
	}
	return k.loadNamedFiles(k.settings)
}

// parseAsServe checks a file's keys, the types of its values and its connectors, by running serve without its action.
func parseAsServe(ctx context.Context, path string) error {
	command := serve.Command()
	command.Action = cmd.Plain(func(*cli.Context) error { return nil })
	app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{command}}, "", nil)
	return app.RunContext(ctx, []string{app.Name, command.Name, "--config=" + path})
}

// checkNodes refuses settings with which a node of the layout would not start.
func (k *kit) checkNodes(ctx context.Context, l layout) error {
	for _, m := range l.members() {
		args := []string{"--config=" + k.path(settingsFile)}
		for _, setting := range generatedSettings(m, l, k) {
			args = append(args, "--"+setting[0]+"="+setting[1])
		}
		if err := serve.Check(ctx, args); err != nil {
			return fmt.Errorf("node %s would not start: %w", m.Name, err)
		}
	}
	return nil
}

// loadNamedFiles loads the files that entries name as $CONFIG_DIR/NAME.
func (k *kit) loadNamedFiles(entries []input.ConfigEntry) error {
	prefix := input.ConfigDir
	if err := input.ExpandConfigDir(k.path(settingsFile), &prefix); err != nil {
		return err
	}
	for _, e := range entries {
		for _, item := range e.Items {
			if err := k.loadNamedFiles(item.Entries); err != nil {
				return err
			}
		}
		for _, value := range e.Values {
			if name, found := strings.CutPrefix(value, prefix); found && e.Key != "notify-command" {
				if err := k.loadNamedFile(filepath.Clean(name)); err != nil {
					return fmt.Errorf("%s:%d: %s: %w", k.path(settingsFile), e.Line, e.Key, err)
				}
			}
		}
	}
	return nil
}

func (k *kit) loadNamedFile(name string) error {
	switch {
	case strings.EqualFold(name, archiveKeyFile) || strings.EqualFold(name, authorityKeyFile):
		return fmt.Errorf("%s must stay offline, so the nodes cannot have it", name)
	case name == certFile || name == certKeyFile || k.trust.files()[name] != nil:
		return nil
	case slices.Contains(k.shared, name) || slices.Contains(k.missing, name):
		return nil
	case name != filepath.Base(name):
		return fmt.Errorf("%s must be directly in %s, because a node's directory is installed without subdirectories", name, input.ConfigDir)
	}
	text, err := usertext.ReadFile(k.path(name), maxFileBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist): // not an error: it may differ between nodes, and must not block a recovery
		k.missing = append(k.missing, name)
	case err != nil:
		return err
	default:
		k.files[name], k.shared = text, append(k.shared, name)
	}
	return nil
}
