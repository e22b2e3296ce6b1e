package backups

import (
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

func listCommand() *cmd.Command {
	return &cmd.Command{
		Name: "list", Usage: "Show the times that an archive or a backup can restore",
		Description: "It needs no cluster and no key. An archive has one history for each life of the cluster, because a restore or\n" +
			"a rescue begins a new one. The times can be given to 'carillon backup restore --at'.\n\n" +
			"It finds missing and foreign files, but does not read their content. 'carillon backup verify' does.",
		Examples: `# Show the restorable times and the gaps of an archive.
			carillon backup list --from s3://backups/prod`,
		Flags:  append([]flags.Flag{fromFlag.Required(), historyFlag}, s3Flags()...),
		Action: cmd.Offline(listBackup),
	}
}

// ArchiveListing is the output of backup list for an archive.
type ArchiveListing struct {
	// Kind is "archive".
	Kind      string           `json:"kind"`
	Location  string           `json:"location"`
	ID        string           `json:"id"`
	Histories []HistoryListing `json:"histories"`
}

// HistoryListing describes one history of an archive.
type HistoryListing struct {
	ID            string       `json:"id"`
	ClusterID     string       `json:"clusterId"`
	ServerVersion string       `json:"serverVersion"`
	Restorable    []timeRange  `json:"restorable"`
	Gaps          []timeRange  `json:"gaps"`
	Bases         []listedBase `json:"bases"`
	Segments      int          `json:"segments"`
	Bytes         int64        `json:"bytes"`
	// Reason says what a history without restorable times lacks.
	Reason string `json:"reason,omitempty"`

	isDamaged bool
}

// timeRange includes both of its ends. Only a gap has a reason.
type timeRange struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Reason string `json:"reason,omitempty"`
}

type listedBase struct {
	File       string             `json:"file"`
	Shard      uint32             `json:"shard"`
	Time       string             `json:"time"`
	Jobs       uint64             `json:"jobs"`
	Encryption archive.Encryption `json:"encryption"`
	Bytes      int64              `json:"bytes"`
}

func listBackup(c *cli.Context, print *output.Printer) error {
	full, continuous, err := openSource(c, archive.Keys{})
	if err != nil {
		return err
	}
	if full != nil {
		summary := summarizeBackup(c.String("from"), full.Manifest())
		return print.Report(struct {
			Kind string `json:"kind"`
			Summary
		}{"full", summary}, summary.table())
	}
	histories, problems, err := continuous.Select(c.Context, c.String("history"))
	if err != nil {
		return err
	}
	listing := newArchiveListing(c, continuous)
	for _, h := range histories {
		catalog, err := h.Catalog(c.Context)
		if err != nil {
			return err
		}
		listing.Histories, problems = append(listing.Histories, listHistory(catalog)), append(problems, catalog.Problems...)
	}
	if err := listing.printWith(c, print, problems); err != nil {
		return err
	}
	if !listing.isRestorable() && slices.ContainsFunc(problems, func(p archive.Problem) bool { return !p.IsStray() }) {
		return exit.Damaged(errors.New("no time can be restored; put the listed files back from a copy"))
	}
	return nil
}

func (l ArchiveListing) isRestorable() bool {
	return slices.ContainsFunc(l.Histories, func(h HistoryListing) bool { return len(h.Restorable) > 0 })
}

// isDamage reports whether a problem may affect a restore. A stray file does only if it may be the renamed segment of a gap.
func isDamage(p archive.Problem, gaps []archive.Gap) bool {
	return !p.IsStray() || slices.ContainsFunc(gaps, func(gap archive.Gap) bool { return slices.Contains(gap.Problems, p) })
}

func (l ArchiveListing) printWith(c *cli.Context, print *output.Printer, problems []archive.Problem) error {
	if print.JSON {
		return print.Report(struct {
			ArchiveListing
			Problems []archive.Problem `json:"problems"`
		}{l, append([]archive.Problem{}, problems...)})
	}
	lines := l.lines()
	for _, problem := range problems {
		lines = append(lines, "problem: "+problem.Detail)
	}
	return output.Lines(c.App.Writer, lines)
}

func newArchiveListing(c *cli.Context, continuous *archive.Continuous) ArchiveListing {
	return ArchiveListing{Kind: "archive", Location: c.String("from"), ID: continuous.ID(), Histories: []HistoryListing{}}
}

func listHistory(c *archive.Catalog) HistoryListing {
	h := HistoryListing{
		ID: c.History.ID, ClusterID: c.History.ClusterID, ServerVersion: c.History.ServerVersion,
		Restorable: []timeRange{}, Gaps: []timeRange{}, Bases: []listedBase{},
	}
	h.Segments, h.Bytes = c.Usage()
	for _, i := range c.Times() {
		h.Restorable = append(h.Restorable, timeRange{From: archive.FormatTime(i.FromMS), To: archive.FormatTime(i.ToMS)})
	}
	if len(h.Restorable) == 0 {
		h.Reason = c.Lacking()
	}
	gaps := c.Gaps()
	h.isDamaged = slices.ContainsFunc(c.Problems, func(p archive.Problem) bool { return isDamage(p, gaps) })
	for _, gap := range gaps {
		h.Gaps = append(h.Gaps, timeRange{archive.FormatTime(gap.FromMS), archive.FormatTime(max(gap.FromMS, gap.ToMS)), gap.Reason})
	}
	for _, b := range c.Bases {
		h.Bases = append(h.Bases, listedBase{b.File.Name, b.Shard, archive.FormatTime(b.CoveredMS), b.Jobs, b.Encryption, b.File.Size})
	}
	return h
}

func (l ArchiveListing) lines() (lines []string) {
	if len(l.Histories) == 0 {
		return []string{"the archive has no history yet"}
	}
	for i, h := range l.Histories {
		if i > 0 {
			lines = append(lines, "")
		}
		lines = append(lines, h.lines()...)
	}
	return lines
}

// lines lists the restorable times in order, each followed by its gap.
func (h HistoryListing) lines() []string {
	lines := []string{fmt.Sprintf("history %s of cluster %s (bases: %d, segments: %d, size: %s)",
		h.ID, h.ClusterID, len(h.Bases), h.Segments, cell.Size(uint64(h.Bytes)))}
	for i, times := range h.Restorable {
		lines = append(lines, fmt.Sprintf("restorable %s to %s", times.From, times.To))
		if i < len(h.Gaps) {
			lines = append(lines, fmt.Sprintf("gap %s to %s: %s", h.Gaps[i].From, h.Gaps[i].To, h.Gaps[i].Reason))
		}
	}
	switch {
	case len(h.Restorable) == 0 && h.isDamaged:
		return append(lines, "nothing is restorable, because files are missing or damaged: "+h.Reason)
	case len(h.Restorable) == 0:
		return append(lines, "nothing is restorable until the first uploads are complete: "+h.Reason)
	case h.isDamaged:
		return append(lines, "a restore of these times fails if it needs one of the files below")
	case len(h.Gaps) == 0:
		lines[len(lines)-1] += ", no gaps"
	}
	return lines
}
