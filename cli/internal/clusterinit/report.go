package clusterinit

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// The directories of the Debian package's systemd unit.
const (
	unitConfigDir  = "/etc/carillon"
	unitDataDir    = "/var/lib/carillon"
	unitArchiveDir = "/var/lib/carillon-archive"
)

// report is the output of the command.
type report struct {
	Nodes       []nodeReport `json:"nodes"`
	Contexts    string       `json:"contextsFile"`
	RecoveryKit string       `json:"recoveryKit"`
	ArchiveTo   string       `json:"archiveTo,omitempty"`
	// AuthorityStep is the last step of --replace-authority, while a replacement is in progress.
	AuthorityStep string `json:"authorityStep,omitempty"`
}

type nodeReport struct {
	member
	Region  string    `json:"region,omitempty"`
	Config  string    `json:"configFile"`
	Expires time.Time `json:"certificateExpireTime"`
	// Written names the files that this run created or changed. A certificate stands for its key too.
	Written []string `json:"written,omitempty"`
	isNew   bool
}

func (r report) tables() [][][]string {
	nodes := [][]string{{"NODE", "ADDRESS", "REGION", "ZONE", "DIRECTORY", "CERTIFICATE EXPIRES", "WRITTEN"}}
	for _, n := range r.Nodes {
		written := strings.Join(n.Written, ", ")
		if n.isNew {
			written = "all files"
		}
		nodes = append(nodes, []string{
			n.Name, n.Address, cell.OrDash(n.Region), cell.OrDash(n.Zone), filepath.Dir(n.Config), n.Expires.Format(time.DateOnly), cell.OrDash(written),
		})
	}
	summary := [][]string{{"admin context", r.Contexts}, {"recovery kit", r.RecoveryKit}, {"archive", cell.OrDash(r.ArchiveTo)}}
	if r.AuthorityStep != "" {
		summary = append(summary, []string{"replacing the authority", r.AuthorityStep})
	}
	if len(r.Nodes) == 0 {
		return [][][]string{summary}
	}
	return [][][]string{nodes, summary}
}

// explain prints what the operator has to know and do next.
func (r report) explain(print output.Notices, before, after layout) error {
	if after.Archive.To == "" {
		print.Warnf("nothing is backed up; run the command again with --archive-to")
	}
	if n := len(after.Standbys); n > 0 && n < minNodes {
		print.Warnf("a switchover needs %d standby nodes, and the cluster has %d", minNodes, n)
	}
	if before.exists() && before.Data != after.Data {
		print.Warnf("--data has changed; move the data directory of each node that has run before you restart it")
	}
	contexts, err := filepath.Abs(r.Contexts)
	if err != nil {
		return err
	}
	steps := []string{"Copy each new node's directory to its machine, keeping the files' modes."}
	start := "carillon serve --config " + output.ShellWords(filepath.Join(filepath.Dir(r.RecoveryKit), "NODE", configFile))
	if after.Data == unitDataDir {
		steps[0] = "Copy each new node's directory to its machine, and there: sudo install -o carillon -m 600 NODE/* " + unitConfigDir
		start = "sudo systemctl enable --now carillon"
	}
	hasShrunk := len(after.Nodes)+len(after.Standbys) < len(before.Nodes)+len(before.Standbys)
	onlyRemoves := hasShrunk && !slices.ContainsFunc(r.Nodes, func(n nodeReport) bool { return n.isNew })
	if onlyRemoves {
		steps = nil
	}
	if after.Archive.isS3() && !after.Archive.UseRole {
		steps = append(steps, "Give each node credentials for the bucket, and keep a way to get new ones: the kit has none.")
	}
	if to := after.Archive.To; to != "" && !after.Archive.isS3() {
		steps = append(steps, "Mount "+output.Escape(to)+" on every machine from the same storage, which must not be a node's disk.")
		if after.Data == unitDataDir && !strings.HasPrefix(to+"/", unitArchiveDir+"/") {
			steps = append(steps, "Add that directory to the unit's ReadWritePaths: sudo systemctl edit carillon")
		}
	}
	if before.exists() {
		steps = append(steps, updateStep(after),
			"Restart running nodes, one at a time, if settings other than peers have changed. They reload certificates themselves.")
	}
	if before.exists() && after.StandbyRegion != "" && before.StandbyRegion != after.StandbyRegion {
		steps = append(steps, "If the cluster is running: carillon region set --home "+after.Region+" --standby "+after.StandbyRegion)
	}
	if !onlyRemoves {
		steps = append(steps, "Start every new node: "+start)
	}
	steps = append(steps,
		"Check the cluster: export "+connection.ConfigVariable+"="+output.ShellWords(contexts)+"; carillon cluster status",
		"Move "+output.Escape(r.RecoveryKit)+" to offline storage. You need it to renew certificates, add nodes or read an archive.")
	return printSteps(print, steps...)
}

// updateStep tells the operator how to update the nodes that already have files.
func updateStep(l layout) string {
	command := "carillon cluster install --from NODE --to DIRECTORY"
	if l.Data == unitDataDir {
		command = "sudo carillon cluster install --from NODE --to " + unitConfigDir
	}
	return "Copy each existing node's directory to its machine, and there: " + command
}

func printSteps(print output.Notices, steps ...string) error {
	text := "\nNext steps:\n"
	for i, step := range steps {
		text += fmt.Sprintf("  %d. %s\n", i+1, step)
	}
	_, err := fmt.Fprint(print.Err, text)
	return err
}
