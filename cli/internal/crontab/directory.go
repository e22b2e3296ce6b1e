package crontab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
)

// maxFiles limits the entries of a directory. Together, its crontabs may be as large as a single one.
const maxFiles = 1_000

var (
	// crontabName is the rule of Debian's cron. It excludes the copies that editors and package managers leave behind.
	crontabName = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
	errIgnored  = errors.New("ignored")
)

// directory implements files for a directory such as /etc/cron.d. As in cron, its files share no variables, and an error in one does not
// affect the others.
type directory struct {
	// template is copied for each file.
	template loader
	// user is the value of --user.
	user     string
	members  map[string]*member
	previous snapshot
}

// member is a crontab in a directory.
type member struct {
	loader loader
	// table is the last good one. It is nil if the file has always been refused.
	table *table
}

func (d *directory) read(ctx context.Context) snapshot {
	tooLarge := func(limit int, unit string) snapshot {
		return snapshot{itself: {err: &exit.UsageError{Text: fmt.Sprintf("%s has more than %d %s", d.template.name, limit, unit)}}}
	}
	entries, err := os.ReadDir(d.template.name)
	if err != nil {
		return snapshot{itself: {err: err}}
	}
	if len(entries) > maxFiles {
		return tooLarge(maxFiles, "files")
	}
	s, size := snapshot{}, 0
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		content, err := d.readFile(ctx, entry.Name())
		if size += len(content); size > convert.MaxFileBytes {
			return tooLarge(convert.MaxFileBytes, "bytes of crontabs")
		}
		s[entry.Name()] = version{content, err}
	}
	return s
}

func (d *directory) readFile(ctx context.Context, name string) (string, error) {
	path := filepath.Join(d.template.path, name)
	if !crontabName.MatchString(name) && !isUsersSpoolFile(path) {
		return "", fmt.Errorf("%w: the name of a crontab may have only letters, digits, _ and -", errIgnored)
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%w: it is not a regular file", errIgnored)
	}
	if d.members[name] == nil {
		l := d.template
		l.name, l.path, l.options.File = filepath.Join(l.name, name), path, name
		if err := l.chooseUser(d.user); err != nil {
			return "", err
		}
		d.members[name] = &member{loader: l}
	}
	l := &d.members[name].loader
	return (&file{name: path, check: func(f *os.File) error { return cmp.Or(l.checkWriters(f), l.checkLink(f)) }}).read(ctx)
}

// isUsersSpoolFile reports whether a file is named after an existing user, whose name may contain a dot.
func isUsersSpoolFile(path string) bool {
	name := convert.SpoolUser(path)
	if name == "" {
		return false
	}
	isUser, _ := lookUpWord(name)
	return isUser
}

func (d *directory) load(s snapshot, forced bool) (*table, error) {
	if err := s[itself].err; err != nil {
		return nil, err
	}
	before := len(d.members)
	maps.DeleteFunc(d.members, func(name string, _ *member) bool {
		v, exists := s[name]
		return !exists || errors.Is(v.err, errIgnored)
	})
	hasChanged := len(d.members) < before
	var faults manifest.Faults
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if old, existed := d.previous[name]; existed && old.equal(s[name]) && !forced {
			continue
		}
		var invalid *jobfiles.FilesError
		switch shown, err := filepath.Join(d.template.name, name), d.loadFile(name, s[name]); {
		case err == nil:
			hasChanged = true
		case errors.Is(err, errIgnored):
			d.template.log.Warn(shown + ": " + err.Error())
		case errors.As(err, &invalid):
			faults = append(faults, invalid.Faults...)
		default:
			faults = append(faults, manifest.Fault{File: shown, Text: err.Error()})
		}
	}
	d.previous = s
	var t *table
	if hasChanged || forced && len(faults) == 0 {
		t = d.merge(s)
	}
	if len(faults) > 0 {
		return t, &jobfiles.FilesError{Faults: faults}
	}
	return t, nil
}

func (d *directory) loadFile(name string, v version) error {
	if v.err != nil {
		return v.err
	}
	m := d.members[name]
	t, err := m.loader.load(v.content)
	if err == nil {
		m.table = t
	}
	return err
}

// merge returns one table with the last good version of each file.
func (d *directory) merge(s snapshot) *table {
	all := newTable(d.template.environment)
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if m := d.members[name]; m != nil && m.table != nil {
			maps.Copy(all.lines, m.table.lines)
			maps.Copy(all.dormant, m.table.dormant)
			all.scheduled, all.atStart = append(all.scheduled, m.table.scheduled...), append(all.atStart, m.table.atStart...)
		} else if !errors.Is(s[name].err, errIgnored) {
			all.refused = append(all.refused, name)
		}
	}
	return all
}
