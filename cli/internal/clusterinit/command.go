// Package clusterinit implements cluster init, which writes the files of a production cluster. The recovery kit holds the cluster's
// layout and keys, and each run derives the other directories from it. Package cluster mounts the command. It starts no goroutines, and
// only one run may use a directory at a time.
package clusterinit

import (
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// Command declares the cluster init command.
func Command() *cmd.Command {
	const backup = "continuous backup:"
	return &cmd.Command{
		Name: "init", Usage: "Write the configuration, certificates and keys of a production cluster",
		Description: "Writes a directory for each node, one with an admin's context, and a recovery kit to keep offline. It contacts nothing.\n" +
			"The nodes then run with TLS, authentication, encryption at rest and, with --archive-to, a continuous backup.\n\n" +
			"The kit remembers the flags, so a later run needs only the changes. Each run writes the missing files, updates the\n" +
			"configurations, and renews certificates that expire within 180 days. It never overwrites a key.",
		Examples: `# Prepare three nodes, and start the first on its machine.
			carillon cluster init --dir prod --archive-to s3://backups/prod \
			--node n1=10.0.0.1:7070,zone=a --node n2=10.0.0.2:7070,zone=b --node n3=10.0.0.3:7070,zone=c
			carillon serve --config prod/n1/carillon.yaml
			# Add a node.
			carillon cluster init --dir prod --node n4=10.0.0.4:7070,zone=a
			# After losing every disk, write everything again from prod/recovery-kit.
			carillon cluster init --dir prod --new-cluster-secret`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "node dir host"}},
		Flags: []flags.Flag{
			flags.String("dir", "`DIRECTORY` to write to").Required(),
			flags.Strings("node", "Add or change a `NODE`, as NAME=HOST:PORT[,zone=ZONE]; repeatable"),
			flags.String("region", "`REGION` of the nodes in --node, which is the cluster's first home"),
			flags.Strings("standby", "Add or change a `NODE` in the standby region, written like --node; repeatable"),
			flags.String("standby-region", "`REGION` of the nodes in --standby"),
			flags.Strings("remove", "Forget the node with this `NAME`; repeatable"),
			flags.String("data", "Absolute data `DIRECTORY` on each machine; the systemd unit needs "+unitDataDir).
				DefaultText("data, beside the configuration"),
			flags.Strings("host", "Another `NAME` or IP address that callers connect to, such as a load balancer's; repeatable"),
			flags.Bool("new-cluster-secret", "Before a restore: use a new cluster secret, which shuts out the old cluster's nodes"),
			flags.String("archive-to", "Back up continuously to this `LOCATION`, s3://BUCKET/PREFIX or a directory that all nodes share").
				AllowEmpty().In(backup),
			flags.String("archive-s3-endpoint", "`URL` of an S3-compatible server").AllowEmpty().In(backup),
			flags.String("archive-s3-region", "`REGION` of the bucket").AllowEmpty().In(backup),
			flags.String("archive-s3-profile", "Nodes take the S3 credentials from this AWS `PROFILE`").AllowEmpty().In(backup),
			flags.Bool("archive-s3-use-role", "Nodes take the S3 credentials from the role of their instance").In(backup),
		},
		Action: cmd.Offline(run),
	}
}

func run(c *cli.Context, print *output.Printer) error {
	dir := c.String("dir")
	before, err := readLayout(dir)
	if err != nil {
		return err
	}
	after, err := before.withFlags(c)
	if err != nil {
		return exit.Usagef(c, "%s", err)
	}
	if !before.exists() {
		if err := createKit(dir, after); err != nil {
			return err
		}
	}
	k, err := openKit(c.Context, dir)
	if err != nil {
		return err
	}
	if err := k.checkNodes(c.Context, after); err != nil {
		return err
	}
	for _, name := range k.missing {
		print.Warnf("the kit lacks %s, which its %s names; put it in %s and run the command again, or give it to each node yourself",
			name, settingsFile, k.dir)
	}
	isRestore := before.exists() && c.Bool("new-cluster-secret")
	if isRestore {
		if err := k.retireClusterSecret(); err != nil {
			return err
		}
	}
	if err := saveLayout(k.dir, after); err != nil {
		return err
	}
	w := writer{dir: dir, kit: k, layout: after, warnf: print.Warnf}
	r := report{RecoveryKit: k.dir, Contexts: filepath.Join(dir, adminDir, contextsFile), ArchiveTo: after.Archive.To}
	for _, m := range after.members() {
		written, err := w.writeNode(m)
		if err != nil {
			return err
		}
		r.Nodes = append(r.Nodes, written)
	}
	if err := w.writeAdmin(c.Context); err != nil {
		return err
	}
	if err := print.Report(r, r.tables()...); err != nil {
		return err
	}
	if isRestore {
		return print.Notef("The kit has changed, so replace its offline copies. Restore the archive before you start any node: see %s",
			filepath.Join(k.dir, readmeFile))
	}
	return r.explain(print.Notices, before, after)
}
