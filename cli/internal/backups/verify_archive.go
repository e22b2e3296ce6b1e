package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ArchiveReport is the output of backup verify for an archive.
type ArchiveReport struct {
	ArchiveListing
	Findings
}

func verifyArchive(c *cli.Context, print *output.Printer, continuous *archive.Continuous) error {
	began := time.Now()
	histories, problems, err := continuous.Select(c.Context, c.String("history"))
	if err != nil {
		return err
	}
	report := &ArchiveReport{newArchiveListing(c, continuous), newFindings(c)}
	report.addProblems(problems, nil)
	for i, h := range histories {
		if err := verifyHistory(c, print.Notices, h, report); errors.Is(err, archive.ErrKeyRequired) {
			return keyRequired(c, err)
		} else if err != nil {
			return exit.WithProgress(fmt.Errorf("verify history %s: %w", h.ID, err),
				"%d of %d histories were checked, with %d problems", i, len(histories), report.ProblemCount)
		}
	}
	isRestorable := report.isRestorable()
	if !isRestorable {
		report.addDamaged(backupProblem{File: cmp.Or(c.String("history"), report.Location), Rule: "restorable", Detail: "no time can be restored"})
	}
	if report.Result == resultOK && report.ProblemCount > 0 {
		report.Result = resultForeign
	}
	if !print.JSON {
		if err := output.Lines(c.App.Writer, append(report.lines(), "")); err != nil {
			return err
		}
		for i, p := range report.Problems {
			if strings.Contains(p.File, "/") { // the table has a column for these long names
				report.Problems[i].Detail = strings.NewReplacer(strconv.Quote(p.File), "the file", p.File, "the file").Replace(p.Detail)
			}
		}
	}
	if err := report.print(print, report, nil, began); err != nil {
		return err
	}
	if !isRestorable {
		return exit.Damaged(errors.New("no time can be restored; put the missing files back, or wait if archiving has only just begun"))
	}
	if report.Result == resultDamaged {
		return exit.Damaged(errors.New("the listed files are damaged or missing; put them back from a copy, or move the damaged ones out " +
			"of the archive, so that restores use other bases and logs, and see which times remain with 'carillon backup list'"))
	}
	return report.err()
}

func verifyHistory(c *cli.Context, print output.Notices, h *archive.History, report *ArchiveReport) error {
	catalog, err := h.Catalog(c.Context)
	if err != nil {
		return err
	}
	if !report.ChecksumsOnly {
		if err := checkArchiveKey(c.Context, catalog); err != nil {
			return err
		}
	}
	warnIfUnencrypted(c, catalog)
	_, size := catalog.Usage()
	bar := print.Bar(max(size, 1), "comparing checksums", progressbar.OptionShowBytes(true))
	catalog, err = h.Check(c.Context, bar)
	if bar.Clear(); err != nil {
		return err
	}
	listing := listHistory(catalog)
	at := len(report.Histories)
	report.Histories = append(report.Histories, listing)
	report.addProblems(catalog.Problems, catalog.Gaps())
	if len(listing.Gaps) > 0 || len(listing.Restorable) == 0 {
		print.Warnf("history %s has times that cannot be restored", h.ID)
	}
	if report.ChecksumsOnly {
		return nil
	}
	progress, perObject := newPercentage(print, "replaying"), map[string]int{}
	defer progress.bar.Clear()
	return restore.CheckArchive(c.Context, catalog, restore.ArchiveCheckOptions{
		TempDir: c.String("temp-dir"), OnFatal: exitOnStoreFailure(print), Progress: progress.set,
		OnFinding: func(f restore.ArchiveFinding) {
			problem := backupProblem{File: f.Object, Rule: f.Rule, Detail: f.Detail}
			if f.IsDamage {
				report.Histories[at].isDamaged = true
				report.addDamaged(problem)
			} else if perObject[f.Object]++; perObject[f.Object] <= maxListedProblems {
				problem.Row = fmt.Sprintf("%q", f.Key)
				report.addViolations([]backupProblem{problem}, 1)
			} else {
				report.addViolations(nil, 1)
			}
		},
	})
}

// checkArchiveKey reads the oldest control records, so that a missing or wrong key is reported before all files are read.
func checkArchiveKey(ctx context.Context, catalog *archive.Catalog) error {
	for _, read := range catalog.ControlSnapshots() {
		if err := read(ctx, func(*carillonv1.ControlRecord) error { return nil }); !errors.Is(err, archive.ErrDamaged) {
			return err
		}
	}
	return nil
}

func (r *ArchiveReport) addProblems(problems []archive.Problem, gaps []archive.Gap) {
	for _, p := range problems {
		if isDamage(p, gaps) {
			r.addDamaged(backupProblem{File: p.Object, Rule: "file", Detail: p.Detail})
		} else {
			r.Problems, r.ProblemCount = append(r.Problems, backupProblem{File: p.Object, Rule: resultForeign, Detail: p.Detail}), r.ProblemCount+1
		}
	}
}
