// Package clusterinit implements cluster init, which writes the files of a production cluster, and cluster install, which updates a
// node's installed copy of them. The recovery kit holds the cluster's layout and keys, and each run derives the other directories from
// it. Package cluster mounts the commands. Only one run may use a directory at a time.
package clusterinit

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// Command declares the cluster init command.
func Command() *cmd.Command {
	const backup, certificates = "continuous backup:", "certificates:"
	return &cmd.Command{
		Name: "init", Usage: "Write the configuration, certificates and keys of a production cluster",
		Description: "Writes a directory for each node, one with an admin's context, and a recovery kit to keep offline.\n" +
			"The nodes then run with TLS, authentication, encryption at rest and, with --archive-to, a continuous backup.\n\n" +
			"The kit remembers the flags, so a later run needs only the changes. Each run writes the missing files, updates the\n" +
			"configurations, and renews certificates that expire within 180 days. Update running nodes with 'cluster install'.\n\n" +
			"--replace-authority replaces the certificate authority and the cluster secret without an outage. Each of its steps\n" +
			"checks that all nodes have taken the previous one, and prints what to do next. Nothing else overwrites a key.",
		Examples: `# Prepare three nodes, and start the first on its machine.
			carillon cluster init --dir prod --archive-to s3://backups/prod \
			--node n1=10.0.0.1:7070,zone=a --node n2=10.0.0.2:7070,zone=b --node n3=10.0.0.3:7070,zone=c
			carillon serve --config prod/n1/carillon.yaml
			# Add a node.
			carillon cluster init --dir prod --node n4=10.0.0.4:7070,zone=a
			# Renew the certificates, and change nothing else.
			carillon cluster init --dir prod --renew-certificates
			# Begin to replace the authority.
			carillon cluster init --dir prod --replace-authority trust
			# After losing every disk, write everything again from prod/recovery-kit.
			carillon cluster init --dir prod --new-cluster-secret`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "node dir host"}},
		Flags: []flags.Flag{
			flags.String("dir", "`DIRECTORY` to write to").Required(),
			flags.Strings("node",
				"Change a `NODE` or add one to the current home, as NAME=HOST:PORT[,zone=ZONE][,region=REGION]; repeatable"),
			flags.String("region", "`REGION` of the nodes in --node, which is the cluster's first home"),
			flags.Strings("standby", "Change a `NODE` or add one to the current standby region, written like --node; repeatable"),
			flags.String("standby-region", "`REGION` of the nodes in --standby"),
			flags.Strings("remove", "Forget the node with this `NAME`; repeatable"),
			flags.String("data", "Absolute data `DIRECTORY` on each machine; the systemd unit needs "+unitDataDir).
				DefaultText("data, beside the configuration"),
			flags.Strings("host", "Another `NAME` or IP address that callers connect to, such as a load balancer's; repeatable"),
			flags.Bool("new-cluster-secret", "Before a restore: use a new cluster secret, which shuts out the old cluster's nodes"),
			flags.Bool("renew-certificates", "Write a new certificate for each node, and no other files").In(certificates),
			flags.String("replace-authority", "Take a `STEP` in replacing the authority: trust, switch, retire or finish").In(certificates),
			flags.Strings("skip-node", "Take the step without checking the node with this `NAME`; repeatable").In(certificates),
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

// soleFlags are the flags for a change to an existing cluster that cannot be combined with others, and the flags that each allows.
var soleFlags = map[string][]string{"renew-certificates": nil, "replace-authority": {"skip-node"}}

func checkSoleFlags(c *cli.Context, l layout) error {
	for _, sole := range slices.Sorted(maps.Keys(soleFlags)) {
		if !c.IsSet(sole) {
			continue
		}
		if !l.exists() {
			return exit.Usagef(c, "--%s is for an existing cluster; put its %s into --dir", sole, kitDir)
		}
		allowed := append([]string{sole, "dir", "output", "o"}, soleFlags[sole]...)
		for _, flag := range c.LocalFlagNames() {
			if !slices.Contains(allowed, flag) {
				return exit.Usagef(c, "--%s cannot be combined with --%s; run the command once for each", sole, flag)
			}
		}
	}
	return nil
}

func run(c *cli.Context, print *output.Printer) error {
	dir := c.String("dir")
	requested, err := requestedStep(c)
	if err != nil {
		return err
	}
	before, err := readLayout(dir)
	if err != nil {
		return err
	}
	if err := checkSoleFlags(c, before); err != nil {
		return err
	}
	after, err := before.withFlags(c, sync.OnceValues(func() (string, error) { return currentHome(c.Context, dir, before, print.Notices) }))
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
	isRestore := before.exists() && c.Bool("new-cluster-secret")
	if err := k.update(c, requested, after, isRestore); err != nil {
		return err
	}
	w := writer{dir: dir, kit: k, layout: after, warnf: print.Warnf}
	switch {
	case c.Bool("renew-certificates"):
		return renew(w, print)
	case requested == stepFinish:
		return finishReplacement(c.Context, w, print)
	}
	for _, name := range k.missing {
		print.Warnf("the kit lacks %s, which its %s names; put it in %s and run the command again, or give it to each node yourself",
			name, settingsFile, k.dir)
	}
	r, err := w.writeNodes(w.writeNode)
	if err != nil {
		return err
	}
	if err := w.writeAdmin(c.Context); err != nil {
		return err
	}
	if err := print.Report(r, r.tables()...); err != nil {
		return err
	}
	switch {
	case isRestore:
		return print.Notef("The kit has changed, so replace its offline copies. Restore the archive before you start any node: see %s",
			filepath.Join(k.dir, readmeFile))
	case requested != stepNone:
		return printSteps(print.Notices, k.replacementSteps(after)...)
	case k.trust.step != stepNone:
		print.Warnf("the authority is being replaced; to see what is left, run: %s", k.stepCommand(k.trust.step))
	}
	return r.explain(print.Notices, before, after)
}

// update applies a command line to the kit. It writes nothing until every check has passed.
func (k *kit) update(c *cli.Context, requested step, l layout, isRestore bool) error {
	if err := k.advance(c, requested, l); err != nil {
		return err
	}
	if k.trust.issuer().HasExpired() {
		return fmt.Errorf("the authority in %s has expired; replace it: %s", k.dir, k.stepCommand(stepTrust))
	}
	if err := k.checkNodes(c.Context, l); err != nil {
		return err
	}
	if isRestore {
		if err := k.retireClusterSecret(); err != nil {
			return err
		}
		if err := k.ensureAdminToken(); err != nil {
			return err
		}
	}
	if err := k.trust.save(k.dir); err != nil {
		return err
	}
	return saveLayout(k.dir, l)
}

func renew(w writer, print *output.Printer) error {
	r, err := w.writeNodes(func(m member) (nodeReport, error) { return w.writeCertificate(m, renewAlways) })
	if err != nil {
		return err
	}
	if err := print.Report(r, r.tables()...); err != nil {
		return err
	}
	return printSteps(print.Notices, updateStep(w.layout)+". The node reloads its certificate without a restart.",
		"Move "+output.Escape(w.kit.dir)+" back to offline storage.")
}

func finishReplacement(ctx context.Context, w writer, print *output.Printer) error {
	if err := w.writeAdmin(ctx); err != nil { // in case the previous step was interrupted
		return err
	}
	if err := deleteReplacement(w.kit.dir); err != nil {
		return err
	}
	r := w.emptyReport()
	if err := print.Report(r, r.tables()...); err != nil {
		return err
	}
	if w.kit.trust.step == stepNone {
		return print.Notef("No replacement is in progress.")
	}
	return printSteps(print.Notices,
		"The nodes no longer trust the old authority or cluster secret. Replace the offline copies of "+output.Escape(w.kit.dir)+".",
		"If the kit has leaked, also replace the admin token, the data key, the archive's key and the files that its settings name, "+
			"and review the tokens and bindings: see \"After a leaked recovery kit\" in docs/security.md.")
}
