package crontab

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxLateness is how late a run may start. It is the server's own limit for an occurrence that it could not fire on time.
const maxLateness = time.Minute

// table is a version of the crontab without errors. It is immutable.
type table struct {
	// lines has the entries by the id of their job.
	lines map[string]*line
	// scheduled has the jobs of the lines with a schedule, and atStart those of the @reboot lines.
	scheduled, atStart []manifest.Job
	// environment is what all commands inherit.
	environment []string
	// dormant has the ids of the lines that are never due, and refused the names of a directory's files that have no good version.
	dormant map[string]bool
	refused []string
}

func newTable(environment []string) *table {
	return &table{lines: map[string]*line{}, dormant: map[string]bool{}, environment: environment}
}

// suspension returns why a job that is not among the lines is kept, with its history and any pause. It returns "" if its line is gone.
func (t *table) suspension(job *carillonv1.Job) string {
	switch file, _, _ := strings.Cut(filepath.Base(jobtitle.Origin(job)), ":"); {
	case t.dormant[job.GetId()]:
		return "no future date matches its line in the crontab"
	case slices.Contains(t.refused, file):
		return "its crontab was refused; see the log of carillon cron"
	}
	return ""
}

// line is an entry with the user who runs it.
type line struct {
	*convert.Entry
	account *account
	// file is its key in a snapshot, which unlike its path is the same on every host.
	file string
}

func (l *line) shell() string { return cmp.Or(l.Variable("SHELL"), defaultShell) }

// queues returns the queues of a process that starts with this table.
func (t *table) queues(s source) []string {
	if len(t.atStart) == 0 || s.hostQueue == s.queue {
		return []string{s.queue}
	}
	return []string{s.queue, s.hostQueue}
}

// loader turns the content of the file into a table. It is for one goroutine at a time.
type loader struct {
	// name is the file as the user gave it, and path its absolute form.
	name, path string
	options    convert.Options
	source     source
	// user runs the lines that name none. It is empty for this process's user.
	user string
	// Unless trustsWriters is set, the file must belong to root or to the user id in owner, and nobody else may write it.
	trustsWriters bool
	owner         uint32
	// format is that of the first table.
	format      convert.Format
	environment []string
	retention   time.Duration
	smtpAddr    string
	log         *slog.Logger
}

func newLoader(c *cli.Context, tenant string, log *slog.Logger) (l *loader, err error) {
	l = &loader{name: c.Args().First(), environment: baseEnvironment(c.Bool("keep-env")), retention: c.Duration("retention"), log: log}
	l.smtpAddr = c.String("smtp-addr")
	if format := convert.Format(c.String("format")); !slices.Contains([]convert.Format{"", convert.Crontab, convert.SystemCrontab}, format) {
		return nil, exit.Usagef(c, "--format must be crontab or system-crontab, is %q", format)
	}
	if l.retention <= 0 {
		return nil, exit.Usagef(c, "--retention must be positive, is %s", l.retention)
	}
	if err := convert.CheckName(tenant); err != nil {
		return nil, exit.Usagef(c, "--tenant: %v", err)
	}
	if l.options, err = jobfiles.ConvertOptions(c); err != nil {
		return nil, err
	}
	if l.options.Zone == "" {
		if l.options.Zone, err = hostZone(); err != nil {
			return nil, exit.Usagef(c, "%v", err)
		}
	}
	if l.path, err = filepath.Abs(l.name); err != nil {
		return nil, err
	}
	if l.source, err = newSource(c, tenant); err != nil {
		return nil, err
	}
	l.options.Source, l.options.Queue, l.options.LookUp = l.source.name, l.source.queue, lookUpWord
	if c.IsSet("smtp-addr") {
		log.Info("unlike in cron, a successful run sends no email, whatever it prints")
	}
	if !c.Bool("keep-env") && setsVariables(systemEnvironment) {
		log.Warn("commands do not get the variables in " + systemEnvironment + ", which cron may read through PAM; set them in the crontab, or use --keep-env")
	}
	return l, nil
}

// chooseUser decides who runs the lines and who may write them, from --user, --format and the path. The content has no say: a file that
// runs as one user could otherwise gain privileges by looking like a system crontab.
func (l *loader) chooseUser(named string) error {
	target, _ := filepath.EvalSymlinks(l.path) // reading the file reports an error
	l.user = cmp.Or(named, convert.SpoolUser(l.path), convert.SpoolUser(target))
	account, err := lookUpAccount(l.user)
	if err != nil {
		return err
	}
	if l.user != "" {
		l.options.Format = cmp.Or(l.options.Format, convert.Crontab)
	}
	isConfined := account.ids != nil && l.options.Format == convert.Crontab
	if isConfined {
		l.owner = account.ids.UID
	}
	l.trustsWriters = os.Geteuid() != 0 || named != "" && (isConfined || account.ids == nil)
	return nil
}

// load returns the table of a file, or a *jobfiles.FilesError that lists its errors by line. It logs what is merely doubtful.
func (l *loader) load(content string) (*table, error) {
	l.options.Now = time.Now()
	entries, result, err := convert.ReadCrontab(l.path, []byte(content), l.options)
	if err != nil {
		return nil, &jobfiles.FilesError{Faults: manifest.Faults{{File: l.name, Text: err.Error()}}}
	}
	if l.format != "" && result.Format != l.format {
		const text = "the file now seems to name users, which it did not at the start; restart with --format system-crontab or --format crontab"
		return nil, &jobfiles.FilesError{Faults: manifest.Faults{{File: l.name, Text: text}}}
	}
	var faults manifest.Faults
	for _, note := range result.Notes {
		if fault := (manifest.Fault{File: l.name, Line: note.Line, Text: note.Text}); note.IsLeftOut {
			faults = append(faults, fault)
		} else {
			l.log.Warn(fault.String())
		}
	}
	t := newTable(l.environment)
	account, findShell := cached(lookUpAccount), cached(exec.LookPath)
	for _, e := range entries {
		if e.IsDormant {
			t.dormant[e.Job.GetId()] = true
			continue
		}
		line := &line{Entry: e, file: cmp.Or(l.options.File, itself)}
		if line.account, err = account(cmp.Or(e.User, l.user)); err != nil {
			faults = append(faults, manifest.Fault{File: l.name, Line: e.Line, Text: err.Error()})
		} else if _, err := findShell(line.shell()); err != nil {
			faults = append(faults, manifest.Fault{File: l.name, Line: e.Line, Text: fmt.Sprintf("its SHELL cannot be run: %v", err)})
		}
		l.add(t, line)
	}
	if len(faults) > 0 {
		slices.SortStableFunc(faults, func(a, b manifest.Fault) int { return a.Line - b.Line })
		return nil, &jobfiles.FilesError{Faults: faults}
	}
	for _, warning := range mailWarnings(l.smtpAddr, t) {
		l.log.Warn(warning.String())
	}
	if l.format = result.Format; l.format == convert.SystemCrontab {
		// No later edit may turn the users into programs, which would run as this process's user.
		l.options.Format = convert.SystemCrontab
	}
	return t, nil
}

// add completes the job of a line and adds both to t.
func (l *loader) add(t *table, line *line) {
	spec := line.Job
	job := manifest.Job{Spec: spec, File: l.name, Line: line.Line}
	spec.Tenant, spec.Retention = l.source.tenant, durationpb.New(l.retention)
	delete(spec.Labels, convert.SourceLabel)
	spec.Labels[jobtitle.OriginLabel] = jobtitle.FormatOrigin(l.shownPath(), line.Line)
	if spec.Schedule == nil {
		spec.Id, spec.Queue, spec.StartDeadline = spec.Id+"-"+l.source.start, l.source.hostQueue, durationpb.New(maxLateness)
		t.atStart = append(t.atStart, job)
	} else {
		spec.Labels[ownerLabel], spec.Labels[lineLabel] = l.source.name, line.Keys[0]
		spec.StartDeadline = durationpb.New(min(spec.StartDeadline.AsDuration(), maxLateness))
		t.scheduled = append(t.scheduled, job)
	}
	t.lines[spec.Id] = line
}

// shownPath names the file for people on other hosts.
func (l *loader) shownPath() string {
	if l.name == "-" {
		return "stdin"
	}
	return l.path
}

// cached returns a function that calls lookUp once for each name.
func cached[T any](lookUp func(string) (T, error)) func(string) (T, error) {
	results := map[string]func() (T, error){}
	return func(name string) (T, error) {
		if results[name] == nil {
			results[name] = sync.OnceValues(func() (T, error) { return lookUp(name) })
		}
		return results[name]()
	}
}
