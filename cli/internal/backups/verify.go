package backups

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
)

// maxListedProblems is how many problems backup verify lists for one file. It counts all of them.
const maxListedProblems = 20

func backupVerifyCommand() *cmd.Command {
	return &cmd.Command{
		Name: "verify", Usage: "Check that a backup or an archive is complete, undamaged and consistent",
		Description: "It needs no cluster and changes nothing. Every file is compared with its checksum, and the rows of every shard are checked\n" +
			"for consistency. One shard at a time is loaded into an encrypted temporary store.\n\n" +
			"An archive's log is replayed, and the result is compared with the cluster's hash chains and with later bases. Gaps are\n" +
			"listed, but are not errors. The cluster may go on writing to the archive.\n\n" +
			"The exit code is 1 if the backup is incomplete, damaged or inconsistent, has no restorable time, or could not be read.",
		Examples: `# Check a backup's files and data.
			carillon backup verify --from /backups/2026-01-31

			# Replay everything in a continuous archive.
			carillon backup verify --from s3://backups/prod --encryption-key-file archive.key

			# Check the files of an encrypted backup without its key.
			carillon backup verify --from s3://backups/carillon/2026-01-31 --checksums-only`,
		Flags: append(backupSourceFlags(),
			flags.Bool("checksums-only", "Only compare the files with their checksums, which needs no key and no disk space"),
			flags.String("temp-dir", "`DIRECTORY` for the temporary store, with room for one shard").DefaultText("$TMPDIR or /tmp"),
		),
		Action: cmd.Offline(verifyBackup),
	}
}

// The results of backup verify.
const (
	resultOK           = "ok"
	resultDamaged      = "damaged"
	resultInconsistent = "inconsistent"
	resultForeign      = "foreign"
)

// VerifyReport is the output of backup verify for a full backup.
type VerifyReport struct {
	Summary
	Findings
}

// Findings is the part of the output of backup verify that full backups and archives share.
type Findings struct {
	// Result is "ok", "damaged" if a file is not as it was written, or else "inconsistent" if the backed up data violates a rule.
	// It is "foreign" if an archive's only problem is stray files.
	Result        string          `json:"result"`
	ChecksumsOnly bool            `json:"checksumsOnly"`
	ProblemCount  int             `json:"problemCount"`
	Problems      []backupProblem `json:"problems"`
	Seconds       float64         `json:"seconds"`
}

// backupProblem is a damaged file, or a violation in one of its rows.
type backupProblem struct {
	File   string `json:"file"`
	Rule   string `json:"rule"`
	Detail string `json:"detail"`
	// Row is the row's key as a quoted Go string.
	Row string `json:"row,omitempty"`
}

func verifyBackup(c *cli.Context, print *output.Printer) error {
	began := time.Now()
	keys, err := backupKeys(c)
	if err != nil {
		return err
	}
	reader, continuous, err := openSource(c, keys)
	if err != nil {
		return err
	}
	if continuous != nil {
		return verifyArchive(c, print, continuous)
	}
	report := &VerifyReport{summarizeBackup(c.String("from"), reader.Manifest()), newFindings(c)}
	if report.ChecksumsOnly {
		err = verifyChecksums(c.Context, print.Notices, reader, report)
	} else {
		err = verifyContent(c.Context, print.Notices, reader, c.String("temp-dir"), report)
	}
	if errors.Is(err, archive.ErrKeyRequired) {
		return keyRequired(c, err)
	} else if err != nil {
		return err
	}
	return errors.Join(report.print(print, report, report.table(), began), report.err())
}

func newFindings(c *cli.Context) Findings {
	return Findings{Result: resultOK, ChecksumsOnly: c.Bool("checksums-only"), Problems: []backupProblem{}}
}

func keyRequired(c *cli.Context, err error) error {
	return exit.Usagef(c, "%s, or check only its files with --checksums-only", err)
}

func exitOnStoreFailure(print output.Notices) func(error) {
	return func(err error) {
		_ = print.Notef("carillon: the temporary store failed: %v", err) // the exit code still reports it
		os.Exit(exit.Storage)
	}
}

func verifyChecksums(ctx context.Context, print output.Notices, reader *archive.Reader, report *VerifyReport) error {
	progress := print.Bar(report.Bytes, "verifying", progressbar.OptionShowBytes(true))
	defer progress.Clear()
	for i, file := range reader.Manifest().Files {
		if err := report.addDamage(file, reader.CheckFile(ctx, file, progress)); err != nil {
			return exit.WithProgress(err, "%d of %d files were checked, with %d problems", i, len(reader.Manifest().Files), report.ProblemCount)
		}
	}
	return nil
}

func verifyContent(ctx context.Context, print output.Notices, reader *archive.Reader, tempDir string, report *VerifyReport) error {
	manifest := reader.Manifest()
	if err := report.addDamage(manifest.Files[len(manifest.Shards)], reader.CheckKey(ctx)); err != nil {
		return err
	}
	// Each shard has one more step than rows, so that the bar does not end before the last shard is checked.
	progress := print.Bar(int64(report.Rows)+int64(report.Shards), "verifying")
	defer progress.Clear()
	for i, shard := range manifest.Shards {
		progress.Describef("verifying shard %d of %d", i+1, len(manifest.Shards))
		var problems []backupProblem
		count := 0
		err := restore.CheckShard(ctx, countingSource{reader, progress}, shard, restore.CheckOptions{
			TempDir: tempDir,
			OnFatal: exitOnStoreFailure(print),
			OnViolation: func(rule string, key []byte, detail string) {
				if count++; count <= maxListedProblems {
					problems = append(problems, backupProblem{manifest.Files[i].Name, rule, detail, fmt.Sprintf("%q", key)})
				}
			},
		})
		if err == nil {
			report.addViolations(problems, count)
		} else if err := report.addDamage(manifest.Files[i], err); err != nil {
			return exit.WithProgress(fmt.Errorf("verify shard %d: %w", shard.ID, err),
				"%d of %d shards were checked, with %d problems", i, len(manifest.Shards), report.ProblemCount)
		}
		progress.Advance(1)
	}
	return nil
}

// countingSource advances a progress bar by one for each row.
type countingSource struct {
	archive.Source
	progress output.Progress
}

// ReadShard implements archive.Source.
func (s countingSource) ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	const batch = 1024 // the bar takes a lock and reads the clock
	var rows int64
	defer func() { s.progress.Advance(rows % batch) }()
	return s.Source.ReadShard(ctx, shard, func(key, value []byte) error {
		if rows++; rows%batch == 0 {
			s.progress.Advance(batch)
		}
		return fn(key, value)
	})
}

// addDamage records err if it says that file is damaged, so that the other files are still checked. It returns any other error.
func (r *Findings) addDamage(file archive.File, err error) error {
	var damage *archive.Damage
	if !errors.As(err, &damage) {
		return err
	}
	r.addDamaged(backupProblem{File: file.Name, Rule: "file", Detail: damage.Detail})
	return nil
}

func (r *Findings) addDamaged(problem backupProblem) {
	r.Result, r.ProblemCount, r.Problems = resultDamaged, r.ProblemCount+1, append(r.Problems, problem)
}

func (r *Findings) addViolations(listed []backupProblem, count int) {
	if count > 0 && r.Result == resultOK {
		r.Result = resultInconsistent
	}
	r.Problems, r.ProblemCount = append(r.Problems, listed...), r.ProblemCount+count
}

func (r *Findings) err() error {
	switch r.Result {
	case resultDamaged:
		return exit.Damaged(fmt.Errorf("%w and cannot be restored; use another copy of it, or another backup", archive.ErrDamaged))
	case resultInconsistent:
		return exit.Damaged(errors.New("the backup's files are intact, but the data was inconsistent when it was backed up; " +
			"run 'carillon cluster verify' and 'carillon cluster repair', and then make a new backup"))
	case resultForeign:
		return exit.Damaged(errors.New("the archive is intact and its listed times can be restored, but the location has other files; move them out"))
	}
	return nil
}

// print completes the findings and prints report, which embeds them, or else the rows of summary followed by their own.
func (r *Findings) print(p *output.Printer, report any, summary [][]string, began time.Time) error {
	took := time.Since(began).Round(time.Millisecond)
	r.Seconds = took.Seconds()
	checked := "checksums and content"
	if r.ChecksumsOnly {
		checked = "checksums only"
	}
	err := p.Report(report, slices.Concat(summary, [][]string{{"checked", checked}, {"duration", cell.Rounded(took)}, {"result", r.Result}}))
	if err != nil || p.JSON || r.ProblemCount == 0 {
		return err
	}
	rows := [][]string{{}, {"FILE", "RULE", "PROBLEM", "ROW"}}
	for _, problem := range r.Problems {
		rows = append(rows, []string{problem.File, problem.Rule, problem.Detail, cell.OrDash(problem.Row)})
	}
	if unlisted := r.ProblemCount - len(r.Problems); unlisted > 0 {
		rows = append(rows, []string{fmt.Sprintf("and %d more", unlisted)})
	}
	return p.Table(rows)
}
