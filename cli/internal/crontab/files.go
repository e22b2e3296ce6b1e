package crontab

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
)

// files is what the command's argument names: one crontab, or a directory of them. It is for one goroutine at a time.
type files interface {
	read(context.Context) snapshot
	// load returns the table of a snapshot, or nil if the current one stays. The error describes the files that were refused, so a
	// directory can return both. Unless forced, it may reuse the tables of unchanged files.
	load(s snapshot, forced bool) (*table, error)
}

func newFiles(l *loader, stdin io.Reader, user string) (files, error) {
	if info, err := os.Stat(l.name); err == nil && info.IsDir() && l.name != input.Stdin {
		_, err := lookUpAccount(user)
		return &directory{template: *l, user: user, members: map[string]*member{}}, err
	}
	return singleFile{&file{name: l.name, stdin: stdin, check: l.checkWriters}, l}, l.chooseUser(user)
}

// version is the result of reading a file once.
type version struct {
	content string
	err     error
}

func (v version) equal(other version) bool {
	return v.content == other.content && fmt.Sprint(v.err) == fmt.Sprint(other.err)
}

// snapshot has the versions of a directory's files by name, or one version for the argument itself.
type snapshot map[string]version

// itself is the key in a snapshot of a single file, or of a directory that cannot be read.
const itself = "."

func (s snapshot) equal(other snapshot) bool { return maps.EqualFunc(s, other, version.equal) }

// singleFile implements files for one crontab.
type singleFile struct {
	file   *file
	loader *loader
}

func (f singleFile) read(ctx context.Context) snapshot {
	content, err := f.file.read(ctx)
	return snapshot{itself: {content, err}}
}

func (f singleFile) load(s snapshot, _ bool) (*table, error) {
	if err := s[itself].err; err != nil {
		return nil, err
	}
	return f.loader.load(s[itself].content)
}
