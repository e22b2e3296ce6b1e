package archive

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// directory is a Location in the file system. Only the owner can read what it creates.
type directory string

func (d directory) String() string { return string(d) }

func (d directory) path(name string) string { return filepath.Join(string(d), name) }

func (d directory) isEmpty(context.Context) (bool, error) {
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

func (d directory) reserve(_ context.Context, content []byte) error {
	if err := makeDurableDir(filepath.Clean(string(d))); err != nil {
		return err
	}
	return createFile(d.path(markerName), writing(content))
}

func (d directory) put(_ context.Context, name string, write func(io.Writer) error) error {
	temporary := d.path(name + ".tmp")
	if err := createFile(temporary, write); err != nil {
		return err
	}
	if err := os.Rename(temporary, d.path(name)); err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	return syncDir(string(d))
}

func (d directory) open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

func (d directory) remove(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// createFile writes and syncs a file that must not exist yet, and removes it again if that fails.
func createFile(path string, write func(io.Writer) error) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = write(file); err == nil {
		err = file.Sync()
	}
	if closeErr := file.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		_ = os.Remove(path) // the first error is the cause, and a leftover file is never read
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

// writing returns a function that writes content.
func writing(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}
