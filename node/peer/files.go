package peer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// Files are a node's credentials as PEM files, for etcd, which accepts them in no other form and reads them again for every
// connection. The paths are valid in this process until Close.
type Files struct {
	CA, Cert, Key string
	release       func() error
}

// OpenFiles makes the credentials readable as files without putting them in the data directory, where every copy of the directory
// would include the key. On Linux the files exist only in memory. Elsewhere, and without /proc, they are in a private temporary
// directory.
func (c *Credentials) OpenFiles() (*Files, error) {
	files, memoryErr := c.memoryFiles()
	if memoryErr == nil {
		return files, nil
	}
	files, err := c.temporaryFiles()
	if err != nil {
		return nil, fmt.Errorf("provide the node's certificate to etcd: %w (set TMPDIR to a writable directory)", errors.Join(memoryErr, err))
	}
	return files, nil
}

func (c *Credentials) temporaryFiles() (*Files, error) {
	dir, err := os.MkdirTemp("", "carillon-node-")
	if err != nil {
		return nil, err
	}
	files := &Files{
		CA: filepath.Join(dir, CAFile), Cert: filepath.Join(dir, CertFile), Key: filepath.Join(dir, KeyFile),
		release: func() error { return os.RemoveAll(dir) },
	}
	if err := c.WriteTLSFiles(dir); err != nil {
		return nil, errors.Join(err, files.Close())
	}
	return files, nil
}

// Close removes the files.
func (f *Files) Close() error { return f.release() }

// RemoveTLSFiles removes the files that WriteTLSFiles has left in dir, and dir itself if it is then empty. Without a node's key in
// it, dir is left alone: a ca.pem there is the operator's.
func RemoveTLSFiles(dir string) error {
	exists := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return !errors.Is(err, os.ErrNotExist)
	}
	if !exists(KeyFile) && !exists(KeyFile+atomicfile.Suffix) {
		return nil
	}
	for _, name := range []string{CAFile, CertFile, KeyFile} {
		for _, suffix := range []string{"", atomicfile.Suffix} {
			if err := os.Remove(filepath.Join(dir, name+suffix)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("remove the node certificate of an earlier release: %w", err)
			}
		}
	}
	_ = os.Remove(dir) // it fails if the directory has other files, which stay
	return nil
}
