package manifest

import (
	"context"
	"errors"
	"io"
	"math"
)

// Scan reads the jobs of one file for an import, and calls do with each job and its faults. Unlike ReadContext it keeps only one job in
// memory, so it limits neither their number nor the size of the file, and it accepts what only creation allows: a job without an
// id, a delay, and the creationFields. name locates payload files; of the options, only IdleTimeout is used.
//
// If the rest of the file cannot be parsed, Scan returns an error of type Faults. An error from do ends it and is returned as is.
func Scan(ctx context.Context, name string, in io.Reader, options Options, do func(Job, Faults) error) error {
	l := defaultLimits
	l.bytes, l.jobs = math.MaxInt64, math.MaxInt
	r := &reading{options: options, budget: newBudget(l), payloads: map[string][]byte{}}
	readFile := func(file string) ([]byte, error) {
		clear(r.payloads)
		return r.payload(ctx, name, file)
	}
	d := &decoder{file: name} // collects the faults that belong to no job
	// A job that was cut short is often still valid YAML. Each is therefore held back until it is known not to be the last one of
	// an incomplete export.
	release := func() error { return nil }
	var stopped error
	err := r.parse(in, d, func(n *node) error {
		if stopped = release(); stopped != nil {
			return stopped
		}
		own := &decoder{file: name, forImport: true, readFile: readFile}
		job := own.job(n)
		release = func() error { return do(job, own.faults) }
		return nil
	})
	var syntax *syntaxError
	switch {
	case stopped != nil:
		return stopped
	case errors.As(err, &syntax):
		d.fault(syntax.line, "", "%s", syntax.text)
	case err != nil:
		return err
	}
	if syntax == nil || !syntax.isTruncation {
		if err := release(); err != nil {
			return err
		}
	}
	if len(d.faults) > 0 {
		return d.faults
	}
	return nil
}
