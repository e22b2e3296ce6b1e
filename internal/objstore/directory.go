package objstore

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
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
	names, err := dir.Readdirnames(2)
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	// The root of a new volume has lost+found.
	return len(names) == 1 && names[0] == "lost+found", err
}

// Create implements Location.
func (d Directory) Create(ctx context.Context, name string, content []byte) error {
	if err := createFile(ctx, d.path(name), writing(content)); err != nil {
		return err
	}
	return doAlways(ctx, func() error { return syncDir(filepath.Dir(d.path(name))) })
}

// Put implements Location.
func (d Directory) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	temporary := d.path(name + "." + rand.Text()[:8] + TemporarySuffix)
	if err := createFile(ctx, temporary, write); err != nil {
		return err
	}
	return doAlways(ctx, func() error {
		if err := os.Rename(temporary, d.path(name)); err != nil {
			return errors.Join(err, os.Remove(temporary))
		}
		return syncDir(filepath.Dir(temporary))
	})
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

// createFile writes and syncs a file that must not exist yet, and removes it again if that fails. It calls write in the caller's
// goroutine, which therefore never outlives what it reads from.
func createFile(ctx context.Context, path string, write func(io.Writer) error) error {
	file, err := call(ctx, func() (*os.File, error) {
		if err := makeDurableDir(filepath.Dir(path)); err != nil {
			return nil, err
		}
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	})
	if err != nil {
		return err
	}
	if err = write(&fileWriter{transfer{ctx: ctx}, file}); err == nil {
		err = do(ctx, func() error { return errors.Join(file.Sync(), file.Close()) })
	}
	if err != nil {
		// The first error is the cause, and a leftover file is never read.
		_ = doAlways(ctx, func() error { return errors.Join(file.Close(), os.Remove(path)) })
	}
	return err
}

// makeDurableDir creates a directory and its missing parents so that they survive a power failure.
func makeDurableDir(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || parent == path {
		return err
	}
	if err := makeDurableDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(parent)
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // it cannot sync directories
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
