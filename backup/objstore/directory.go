package objstore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// Directory is a Location in the file system. Only the owner can read what it creates.
type Directory string

func (d Directory) String() string { return string(d) }

func (d Directory) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

// IsEmpty implements Location.
func (d Directory) IsEmpty(ctx context.Context) (bool, error) { return call(ctx, d.isEmpty) }

func (d Directory) isEmpty() (bool, error) {
	dir, err := os.Open(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(1)
		if errors.Is(err, io.EOF) {
			return true, nil
		} else if err != nil || !IsIgnored(names[0]) {
			return false, err
		}
	}
}

// IsIgnored reports whether a name does not count as content: it is that of an unfinished file, or the lost+found of a new volume.
func IsIgnored(name string) bool { return name == "lost+found" || atomicfile.IsUniqueName(name) }

// Create implements Location.
func (d Directory) Create(ctx context.Context, name string, content []byte) error {
	return store(ctx, d.path(name), writing(content), (*atomicfile.File).CommitNew)
}

// Put implements Location.
func (d Directory) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	return store(ctx, d.path(name), write, (*atomicfile.File).Commit)
}

// store calls write in the caller's goroutine, which therefore never outlives what it reads from.
func store(ctx context.Context, path string, write func(io.Writer) error, commit func(*atomicfile.File) error) error {
	file, err := call(ctx, func() (*atomicfile.File, error) {
		if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return nil, err
		}
		return atomicfile.Begin(path, atomicfile.UniqueName(path), 0o600)
	})
	if err != nil {
		return err
	}
	if err = write(&fileWriter{transfer{ctx: ctx}, file}); err == nil {
		err = do(ctx, file.Sync) // if this slow step is abandoned, the file must not appear later
	}
	if err != nil {
		_ = doAlways(ctx, file.Discard) // the first error is the cause, and a leftover file is never read
		return err
	}
	return doAlways(ctx, func() error { return commit(file) })
}

// Open implements Location.
func (d Directory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return d.open(ctx, name, func(file *os.File) io.Reader { return file })
}

// OpenRange implements Location.
func (d Directory) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return d.open(ctx, name, func(file *os.File) io.Reader { return io.NewSectionReader(file, offset, length) })
}

func (d Directory) open(ctx context.Context, name string, part func(*os.File) io.Reader) (io.ReadCloser, error) {
	file, err := call(ctx, func() (*os.File, error) { return os.Open(d.path(name)) })
	if err != nil {
		return nil, err
	}
	return &fileReader{transfer{ctx: ctx}, part(file), file}, nil
}

// List implements Location.
func (d Directory) List(ctx context.Context, folder string) ([]Object, error) {
	return call(ctx, func() ([]Object, error) { return d.list(folder) })
}

func (d Directory) list(folder string) ([]Object, error) {
	entries, err := os.ReadDir(d.path(folder))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var objects []Object
	for _, entry := range entries {
		info, err := os.Stat(filepath.Join(d.path(folder), entry.Name()))
		switch {
		case errors.Is(err, fs.ErrNotExist): // it has just been renamed or removed
		case err != nil:
			return nil, err
		case info.IsDir():
			objects = append(objects, Object{Name: entry.Name(), IsFolder: true})
		default:
			objects = append(objects, Object{Name: entry.Name(), Size: info.Size()})
		}
	}
	return objects, nil
}

// Remove implements Location.
func (d Directory) Remove(ctx context.Context, name string) error {
	return do(ctx, func() error { return d.remove(name) })
}

func (d Directory) remove(name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// This fails at the first folder that has other files.
	for folder := path.Dir(name); folder != "." && os.Remove(d.path(folder)) == nil; {
		folder = path.Dir(folder)
	}
	return nil
}
