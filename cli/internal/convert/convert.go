// Package convert turns the job definitions of other schedulers into Carillon's. It reads crontabs, Kubernetes CronJob manifests
// and CSV tables for the convert command, which writes the result with package manifest, and crontabs for the cron command.
//
// Nothing is dropped silently. An entry whose schedule cannot be kept is left out, and a Note says so. Any other setting that is
// lost or assumed gets a Note too. Notes never quote the value of a variable.
//
// The package reads no files and no clock, and keeps no state between calls, so its functions are safe for concurrent use.
package convert

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Limits on one file.
const (
	// MaxFileBytes bounds a file as it is stored. The caller enforces it while reading.
	MaxFileBytes = 8 << 20
	// maxEntries bounds the jobs and the entries that are left out, together.
	maxEntries = 50_000
	// maxResultBytes bounds the jobs and notes, which variables and YAML aliases can make much larger than the file.
	maxResultBytes = 64 << 20
	// maxNotesPerKind bounds the similar notes that are listed. Further ones are counted.
	maxNotesPerKind = 100
	// maxVariables bounds the different variables in a crontab that is run. Each command gets all of them.
	maxVariables = 10_000
	// maxCollectionWidth bounds the punctuation in a YAML collection that is flat or in brackets, whose tokens the parser may queue.
	maxCollectionWidth = 200_000
)

// Options configures Convert.
type Options struct {
	// Format is the format of the file. If it is empty, it is detected.
	Format Format
	// Dialect is the syntax of the cron expressions in a crontab or CSV file.
	Dialect cron.Dialect
	// Zone and Queue apply to the entries that name none.
	Zone, Queue string
	// Source names the file's origin, such as its host. If it is set, it begins each id and is the value of the label SourceLabel.
	Source string
	// File tells the crontabs of one source apart. ReadCrontab derives the ids from it too.
	File string
	// LookUp, if set, reports whether a word names a user or a program where the commands will run. It helps to tell the two kinds
	// of crontab apart.
	LookUp func(word string) (isUser, isProgram bool)
	// Now is the time before which a one-shot job is overdue, and after which a crontab's entry must be due.
	Now time.Time
	// IncludeSuspended converts suspended entries too, as jobs that start paused and have the label suspended=true.
	IncludeSuspended bool
}

// Note reports something that was not carried over, or that was assumed.
type Note struct {
	// Line is 0 if the note concerns the whole file.
	Line int
	Text string
	// IsLeftOut reports that the entry at the line did not become a job. Text then says why.
	IsLeftOut bool

	// kind is the same for similar notes.
	kind string
}

// String returns the text of the note, and says if its entry is left out.
func (n Note) String() string {
	if n.IsLeftOut {
		return "left out: " + n.Text
	}
	return n.Text
}

// Result is a converted file.
type Result struct {
	Format Format
	Jobs   []*carillonv1.JobSpec
	// Notes are in the order of their lines.
	Notes []Note
	// LeftOut is the number of entries that did not become jobs. The notes list or count each.
	LeftOut int
}

// Convert converts the content of a file. The name only helps to detect the format. An error means that the file as a whole
// cannot be read.
func Convert(name string, content []byte, options Options) (*Result, error) {
	c := newConversion(options)
	text, err := decode(content)
	if err == nil {
		err = usertext.CheckUTF8([]byte(text))
	}
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(text) == "" {
		return nil, errors.New("the file is empty")
	}
	c.result.Format = cmp.Or(options.Format, detect(name, text))
	switch c.result.Format {
	case Crontab, SystemCrontab:
		err = c.readCrontab(name, text, &scriptWriter{conversion: c})
	case Kubernetes:
		err = c.readKubernetes(text)
	case CSV:
		err = c.readCSV(text)
	default:
		err = errors.New("the file is not recognized as a crontab, a Kubernetes manifest or a CSV table with a schedule column; " +
			"name its format with --format")
	}
	if c.hasDerivedIDs && c.Source == "" {
		c.note(0, "the ids are derived from the entries, so the same entry in another host's file replaces the job, and an edited entry "+
			"runs beside its old version; use --source NAME to keep files apart and to prune by")
	}
	return c.finish(err)
}

func newConversion(options Options) *conversion {
	return &conversion{Options: options, ids: map[string]int{}, repeats: map[string]int{}, noted: map[string]bool{}}
}

// finish returns the result, unless reading has failed with err or has exceeded a limit.
func (c *conversion) finish(err error) (*Result, error) {
	if err = cmp.Or(c.overLimit(), err); err != nil {
		return nil, err
	}
	slices.SortStableFunc(c.result.Notes, func(a, b Note) int { return a.Line - b.Line })
	c.result.Notes = countRepeats(c.result.Notes)
	return &c.result, nil
}

// countRepeats keeps the first maxNotesPerKind notes of each kind. The last of them says how many more there were.
func countRepeats(notes []Note) (kept []Note) {
	total, seen := map[string]int{}, map[string]int{}
	for _, n := range notes {
		total[n.kind]++
	}
	for _, n := range notes {
		if seen[n.kind]++; seen[n.kind] > maxNotesPerKind {
			continue
		}
		switch more := total[n.kind] - maxNotesPerKind; {
		case more <= 0 || seen[n.kind] < maxNotesPerKind:
		case n.IsLeftOut:
			n.Text += fmt.Sprintf(" (and %d more entries are left out)", more)
		default:
			n.Text += fmt.Sprintf(" (and %d more warnings like this)", more)
		}
		kept = append(kept, n)
	}
	return kept
}

// conversion collects the jobs and notes of one file.
type conversion struct {
	Options
	result Result
	// ids maps the tenant and id of each job, without the source, to the line that defines it.
	ids map[string]int
	// repeats counts the entries that would have had the same derived id.
	repeats map[string]int
	// hasDerivedIDs is set once an id has been derived from the content of an entry.
	hasDerivedIDs bool
	// noted holds the texts of noteOnce.
	noted map[string]bool
	// spent counts toward maxResultBytes.
	spent int
}

// overLimit returns an error once the result is too large. Readers then stop.
func (c *conversion) overLimit() error {
	switch {
	case len(c.result.Jobs)+c.result.LeftOut > maxEntries:
		return fmt.Errorf("the file has more than %d entries; convert it in parts", maxEntries)
	case c.spent > maxResultBytes:
		return fmt.Errorf("the file expands to more than %d MiB; convert it in parts", maxResultBytes>>20)
	}
	return nil
}

func (c *conversion) note(line int, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if c.spent += len(text); c.spent <= maxResultBytes {
		c.result.Notes = append(c.result.Notes, Note{Line: line, Text: text, kind: format})
	}
}

// noteOnce adds a note that applies to many entries, at the first of them.
func (c *conversion) noteOnce(line int, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !c.noted[text] {
		c.noted[text] = true
		c.note(line, format, args...)
	}
}

// add adds the job of the entry at a line. If err is not nil, or the job is invalid, it notes that the entry is left out.
func (c *conversion) add(line int, job *carillonv1.JobSpec, err error) {
	c.spent += proto.Size(job)
	key := idKey(job.GetTenant(), job.GetId())
	if err == nil && c.Source != "" && job.Id != "" {
		job.Id = c.Source + ":" + job.Id
		setLabel(job, SourceLabel, c.Source)
	}
	if err == nil {
		err = checkJob(job)
	}
	if first, taken := c.ids[key]; taken && err == nil {
		err = fmt.Errorf("the id %q is already used in line %d; rename one of them", job.Id, first)
	}
	if err != nil {
		c.result.LeftOut++
		c.spent += len(err.Error())
		c.result.Notes = append(c.result.Notes, Note{Line: line, Text: err.Error(), IsLeftOut: true})
		return
	}
	c.ids[key] = line
	c.result.Jobs = append(c.result.Jobs, job)
}

func idKey(tenant, id string) string { return cmp.Or(tenant, "default") + "/" + id }

// suspend handles an entry that must not run. By default it is left out, because applying a file does not pause an existing job.
func (c *conversion) suspend(line int, job *carillonv1.JobSpec) error {
	if !c.IncludeSuspended {
		return fmt.Errorf("%.64q is suspended; use --include-suspended to convert it to a job that starts paused", job.Id)
	}
	setLabel(job, "suspended", "true")
	job.StartPaused = true
	c.note(line, "%.64q is suspended, so its job starts paused; if that job already exists, pause it with carillon jobs pause", job.Id)
	return nil
}

// dropNotes removes the notes after the first n. They describe an entry that is left out after all.
func (c *conversion) dropNotes(n int) {
	for _, note := range c.result.Notes[n:] {
		delete(c.noted, note.Text)
	}
	c.result.Notes = c.result.Notes[:n]
}
