package manifest

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// Stdin is the path of standard input.
const Stdin = input.Stdin

// Options configures ReadContext.
type Options struct {
	// Stdin is read for the path "-".
	Stdin io.Reader
	// Tenant is given to jobs that name none.
	Tenant string
	// IdleTimeout is how long a file or pipe may deliver nothing. Zero means no limit.
	IdleTimeout time.Duration
	// RefuseEmpty makes a file of zero bytes a fault when there are other files, among which it would go unnoticed. It is what a
	// redirection leaves when its command could not run.
	RefuseEmpty bool
}

// ReadContext reads all jobs from the given files, directories (recursively) and standard input. If the files have problems, it returns
// no jobs and an error of type Faults. It stops when ctx ends.
func ReadContext(ctx context.Context, paths []string, options Options) ([]Job, error) {
	return read(ctx, paths, options, defaultLimits)
}

func read(ctx context.Context, paths []string, options Options, l limits) ([]Job, error) {
	files, err := findFiles(ctx, paths, l.entries)
	if err != nil {
		return nil, err
	}
	options.RefuseEmpty = options.RefuseEmpty && len(files) > 1
	r := &reading{options: options, budget: newBudget(l), payloads: map[string][]byte{}}
	for _, f := range files {
		d := r.decoder(ctx, f.name)
		if err := r.file(ctx, d, func(n *node) error { return r.job(d, n) }); err != nil {
			return nil, err
		}
		if r.budget.exhausted() || len(r.faults) >= maxFaults {
			return nil, r.faults
		}
	}
	// Kubernetes updates a mounted ConfigMap by replacing a link. A job that moves between files then could be missed in both.
	if again, err := findFiles(ctx, paths, l.entries); err != nil {
		return nil, err
	} else if !slices.Equal(files, again) {
		return nil, errors.New("read jobs: files were added, removed or relinked while they were read; run it again")
	}
	for _, job := range r.jobs {
		if job.Spec.GetTenant() == "" {
			job.Spec.Tenant = options.Tenant
		}
	}
	if faults := append(r.faults, twice(r.jobs)...); len(faults) > 0 {
		return nil, faults
	}
	return r.jobs, nil
}

// twice reports jobs that are defined more than once.
func twice(jobs []Job) (faults Faults) {
	type name struct{ tenant, storedID string }
	first := make(map[name]Job, len(jobs))
	for _, job := range jobs {
		at := name{job.Spec.GetTenant(), job.Spec.GetId()}
		if key := job.Spec.GetSequenceKey(); key != "" {
			at.storedID = idhash.WithTag(at.storedID, key)
		}
		if other, ok := first[at]; ok && job.Spec.GetId() != "" {
			faults = append(faults, Fault{
				File: job.File, Line: job.Line, Field: "id",
				Text: fmt.Sprintf("%q is already defined at %s:%d", job.Spec.GetId(), other.File, other.Line),
			})
			continue
		}
		first[at] = job
	}
	return faults
}

// reading collects the jobs and faults of one call of ReadContext.
type reading struct {
	options  Options
	budget   *budget
	payloads map[string][]byte // by path, so that jobs share the bytes of a file
	jobs     []Job
	faults   Faults
}

func (r *reading) decoder(ctx context.Context, path string) *decoder {
	return &decoder{file: path, readFile: func(name string) ([]byte, error) { return r.payload(ctx, path, name) }}
}

// file calls each with the jobs of d's file, and collects d's faults.
func (r *reading) file(ctx context.Context, d *decoder, each func(*node) error) error {
	in, err := input.Opener{Stdin: r.options.Stdin, Idle: r.options.IdleTimeout}.Open(ctx, d.file)
	if err != nil {
		return fmt.Errorf("read file: %w", err)
	}
	defer in.Close()
	if in.Size > r.budget.left.bytes {
		err = r.budget.spendBytes(int(in.Size))
	} else {
		err = r.parse(in, d, each)
	}
	var syntax *syntaxError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &syntax):
		d.fault(syntax.line, "", "%s", syntax.text)
	case err != nil && err != errStop:
		return fmt.Errorf("read %s: %w", d.file, err)
	}
	slices.SortStableFunc(d.faults, func(a, b Fault) int { return a.Line - b.Line })
	r.faults = append(r.faults, d.faults...)
	return nil
}

// errStop ends a file early for a reason that is already among the faults.
var errStop = errors.New("stop reading")

// parse calls each with the jobs of a JSON or YAML file.
func (r *reading) parse(in io.Reader, d *decoder, each func(*node) error) error {
	buffered := bufio.NewReaderSize(usertext.NewReader(in), sniffBytes)
	start, _ := buffered.Peek(sniffBytes) // the input repeats its error at the next read
	start = bytes.Clone(start)
	src := newSource(buffered, r.budget)
	isFirst := true
	job := func(n *node) error {
		if isFirst && (n.kind != mapping || n.get("apiVersion") != nil) {
			if foreign := foreignFormat(d.file, start); foreign != nil {
				return foreign
			}
		}
		isFirst = false
		return each(n)
	}
	document := func(doc *node) error {
		for _, n := range d.jobsOf(doc) {
			if err := job(n); err != nil {
				return err
			}
		}
		return nil
	}
	var err error
	if isJSON(start) {
		err = parseJSON(src, document, job)
	} else {
		err = parseYAML(src, document)
	}
	if src.err != nil {
		return src.err
	}
	if err != nil && isFirst {
		// A job file with a syntax error may well have a Kubernetes manifest in a payload.
		if foreign := foreignFormat(d.file, start); foreign != nil && !bytes.Contains(start, []byte("apiVersion")) {
			return foreign
		}
	}
	// After an error the end mark may be in the part that was not read.
	if _, rest := buffered.Peek(1); rest == io.EOF {
		if line := src.marks.incomplete(); line > 0 {
			d.faults = nil // those of a job that was cut short would only distract
			return &syntaxError{line: line, isTruncation: true, text: fmt.Sprintf("is an incomplete export: the line %q is missing; export again, "+
				"or delete this line if you shortened the file on purpose", exportEnd)}
		}
	}
	if len(start) == 0 && r.options.RefuseEmpty {
		return &syntaxError{text: "is empty, as a failed export would leave it; remove it, or write \"jobs: []\" in it"}
	}
	return err
}

// job decodes one job.
func (r *reading) job(d *decoder, n *node) error {
	if over := r.budget.spendJob(n.line); over != nil {
		return over
	}
	r.jobs = append(r.jobs, d.job(n))
	if r.budget.exhausted() || len(r.faults)+len(d.faults) >= maxFaults {
		return errStop
	}
	return nil
}

// jobsOf returns the job nodes of a document: its elements, those of its "jobs" field, or else the document itself.
func (d *decoder) jobsOf(doc *node) []*node {
	jobs := doc.get("jobs")
	// As in Compose files, a key that begins with x- is a place for anchors.
	holdsAnchors := func(k key) bool { return strings.HasPrefix(k.name, "x-") }
	switch {
	case doc.kind == list:
		return doc.items
	case jobs == nil:
		return []*node{doc}
	case len(slices.DeleteFunc(slices.Clone(doc.keys), holdsAnchors)) > 1:
		d.fault(doc.line, "jobs", "cannot be combined with other fields: a document is either one job or a list of jobs")
	case jobs.kind != list:
		d.fault(jobs.line, "jobs", "is %s; it must be a list of jobs", jobs)
	default:
		return jobs.items
	}
	return nil
}

// payload reads a payload file, whose path is relative to the directory of the file that names it.
func (r *reading) payload(ctx context.Context, file, name string) (body []byte, err error) {
	if !filepath.IsAbs(name) && file != Stdin {
		dir := filepath.Dir(file)
		if !filepath.IsLocal(name) { // ".." is the parent of the directory itself, not of a link to it
			if dir, err = resolve(dir); err != nil {
				return nil, fmt.Errorf("read file: %w", err)
			}
		}
		name = filepath.Join(dir, name)
	}
	body, ok := r.payloads[name]
	if !ok {
		if body, err = (input.Opener{Idle: r.options.IdleTimeout}).ReadAll(ctx, name, maxPayload); err != nil {
			return nil, fmt.Errorf("read file: %w", err)
		}
		r.payloads[name] = body
	}
	if over := r.budget.spendBytes(len(body)); over != nil {
		return nil, fmt.Errorf("exceeds a limit: %w", over)
	}
	return body, nil
}
