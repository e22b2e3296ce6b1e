package crontab

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// maxRemovedLines is the number of removed lines whose MAILTO is remembered.
const maxRemovedLines = 10_000

// recipients knows the MAILTO of current and removed lines, because an event may be read long after its line was edited. It is safe for
// concurrent use.
type recipients struct {
	// fallback is for the lines without MAILTO.
	fallback []string
	log      *slog.Logger

	mu sync.Mutex
	// path is the file that keeps lines across restarts. It is empty if no email is sent.
	path string
	// lines has the removed lines in the order of their removal, and then the current ones.
	lines []mailTo
}

// mailTo is the MAILTO of a job's line. It is stored as JSON, so its field names must not change.
type mailTo struct {
	Job, List string
	// From is its MAILFROM, if that is valid.
	From string `json:",omitempty"`
	// File is the line's file while the last good version of that has the line, and otherwise empty.
	File string `json:",omitempty"`
	// IsUnset means that the line has no MAILTO.
	IsUnset bool `json:",omitempty"`
}

// open reads the file at path, to which later updates are saved. A damaged file is no reason not to run the crontab.
func (r *recipients) open(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.path = path
	content, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(content, &r.lines)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.log.Warn("could not read the recipients of removed lines; their email goes to --mail-to", "file", path, "error", err)
	}
}

// of returns the addresses for a job or a refusal.
func (r *recipients) of(job string) []string {
	if parts := strings.Split(job, "\n"); len(parts) > 1 {
		return refusalRecipients(r.linesIn(parts[1:]), r.fallback, parts[0], parts[1:])
	}
	if line := r.find(job); line.Job != "" && !line.IsUnset {
		valid, _ := addresses(line.List)
		return valid
	}
	return r.fallback
}

// sender returns the MAILFROM for a job, or "". A refusal has that of one of its files' lines.
func (r *recipients) sender(job string) string {
	if parts := strings.Split(job, "\n"); len(parts) > 1 {
		if lines := r.linesIn(parts[1:]); len(lines) > 0 {
			return lines[0].From
		}
	}
	return r.find(job).From
}

// knows reports whether a job is a current or removed line, or a refusal. If not, another host may have a newer file.
func (r *recipients) knows(job string) bool {
	return strings.Contains(job, "\n") || r.find(job).Job != ""
}

// find returns the line of a job, or the zero value.
func (r *recipients) find(job string) mailTo {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.lines, func(m mailTo) bool { return m.Job == job }); i >= 0 {
		return r.lines[i]
	}
	return mailTo{}
}

// linesIn returns the lines in the last good versions of some files.
func (r *recipients) linesIn(files []string) []mailTo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.lines), func(m mailTo) bool {
		return m.File == "" || files[0] != itself && !slices.Contains(files, m.File)
	})
}

// update makes the lines of t the current ones.
func (r *recipients) update(t *table) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = slices.DeleteFunc(r.lines, func(m mailTo) bool { return t.lines[m.Job] != nil })
	r.lines = slices.Delete(r.lines, 0, max(0, len(r.lines)-maxRemovedLines))
	for i, m := range r.lines {
		if !slices.Contains(t.refused, m.File) {
			r.lines[i].File = ""
		}
	}
	for _, id := range slices.Sorted(maps.Keys(t.lines)) {
		list, isSet := t.lines[id].mailVariable("MAILTO")
		if len(list) > maxMailBytes {
			list, isSet = "", false
		}
		from, _ := t.lines[id].mailVariable("MAILFROM")
		if len(from) > maxMailBytes || !isAddress(from) {
			from = ""
		}
		r.lines = append(r.lines, mailTo{Job: id, List: list, From: from, File: t.lines[id].file, IsUnset: !isSet})
	}
	if r.path == "" {
		return
	}
	if err := r.save(); err != nil {
		r.log.Warn("could not save the recipients; after a restart, email about removed lines may go to --mail-to", "error", err)
	}
}

// save replaces the file atomically.
func (r *recipients) save() error {
	content, err := json.Marshal(r.lines)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(r.path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(r.path, append(content, '\n'), 0o600)
}
