package manifest

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// extensions are the file name extensions that are read from a directory.
var extensions = []string{".yaml", ".yml", ".json"}

// file is a file to read.
type file struct {
	// name is the path by which it was reached, and resolved its absolute path without symbolic links.
	name, resolved string
}

// finder lists the files below paths. It follows symbolic links and lists every file once. Whatever might hide jobs from it is an
// error, because a prune would delete them.
type finder struct {
	maxEntries, entries int
	files               []file
	seen                map[string]bool // resolved paths of files and directories
	found               map[string]bool // resolved paths of the directories that have files below them
}

// findFiles returns the files that paths name, those of a directory in the order of their names. In directories, names that begin
// with a dot are left out.
func findFiles(ctx context.Context, paths []string, maxEntries int) ([]file, error) {
	f := &finder{maxEntries: maxEntries, seen: map[string]bool{}, found: map[string]bool{}}
	for _, path := range paths {
		if err := f.root(ctx, path); err != nil {
			return nil, fmt.Errorf("read jobs: %w", err)
		}
	}
	return f.files, nil
}

func (f *finder) root(ctx context.Context, path string) error {
	if path == Stdin {
		f.add(file{path, path})
		return nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() && !info.Mode().IsRegular() { // a pipe such as /dev/fd/63 has no path to resolve
		f.add(file{path, path})
		return nil
	}
	resolved, err := resolve(path)
	switch {
	case err != nil && !info.IsDir(): // nor has /dev/stdin when it is a deleted file, as a shell's here-document is
		f.add(file{path, path})
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		f.add(file{path, resolved})
		return nil
	}
	if err := f.directory(ctx, file{path, resolved}); err != nil {
		return err
	}
	if !f.found[resolved] {
		return fmt.Errorf("%s has no files that end in %s", path, strings.Join(extensions, ", "))
	}
	return nil
}

func (f *finder) add(one file) {
	if !f.seen[one.resolved] {
		f.seen[one.resolved] = true
		f.files = append(f.files, one)
	}
}

func (f *finder) directory(ctx context.Context, dir file) error {
	if f.seen[dir.resolved] {
		return nil
	}
	f.seen[dir.resolved] = true
	entries, err := os.ReadDir(dir.name)
	if err != nil {
		return err
	}
	if f.entries += len(entries); f.entries > f.maxEntries {
		return fmt.Errorf("%s: the directories have more than %d entries in all; name only those that hold jobs", dir.name, f.maxEntries)
	}
	for _, entry := range entries {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		if err := f.entry(ctx, dir, entry); err != nil {
			return err
		}
	}
	return nil
}

func (f *finder) entry(ctx context.Context, dir file, entry fs.DirEntry) error {
	at, mode := file{filepath.Join(dir.name, entry.Name()), filepath.Join(dir.resolved, entry.Name())}, entry.Type()
	if mode&(fs.ModeSymlink|fs.ModeIrregular) != 0 { // junctions on Windows are irregular
		info, err := os.Stat(at.name)
		if err == nil {
			mode = info.Mode()
			at.resolved, err = resolve(at.name)
		}
		if err != nil {
			return fmt.Errorf("%s is a link that cannot be followed, so jobs may be missing; repair or remove it: %w", at.name, err)
		}
	}
	switch {
	case mode.IsDir():
		if rel, err := filepath.Rel(at.resolved, dir.resolved); err == nil && filepath.IsLocal(rel) && !f.seen[at.resolved] {
			return fmt.Errorf("%s is a link to %s, which contains the link and files outside the given path; remove the link, or pass that directory",
				at.name, at.resolved)
		}
		err := f.directory(ctx, at)
		f.found[dir.resolved] = f.found[dir.resolved] || f.found[at.resolved]
		return err
	case !slices.Contains(extensions, strings.ToLower(filepath.Ext(at.name))):
		return nil
	case !mode.IsRegular():
		return fmt.Errorf("%s is not a regular file; remove it, or name it with a -f of its own outside the directory", at.name)
	}
	f.add(at)
	f.found[dir.resolved] = true
	return nil
}

// resolve returns the absolute path of a file without symbolic links.
func resolve(path string) (string, error) {
	if !filepath.IsAbs(path) {
		dir, err := os.Getwd()
		if err != nil {
			return "", err
		}
		path = dir + string(filepath.Separator) + path // filepath.Abs would cancel ".." against a link
	}
	return filepath.EvalSymlinks(path)
}
