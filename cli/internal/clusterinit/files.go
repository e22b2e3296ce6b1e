package clusterinit

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// sameText compares the contents of two files, ignoring the white space that editors and transfers change.
func sameText(a, b []byte) bool {
	return bytes.Equal(bytes.Join(bytes.Fields(a), []byte(" ")), bytes.Join(bytes.Fields(b), []byte(" ")))
}

// writeIfChanged leaves a file alone that already has the content, because a kit may be on a read-only medium.
func writeIfChanged(path string, content []byte) error {
	old, err := os.ReadFile(path)
	if err == nil && bytes.Equal(old, content) {
		return nil
	}
	return atomicfile.Write(path, content, 0o600)
}

// removeUnusedSecret deletes the additional cluster secret in a node's directory, unless the configuration there still names it.
func removeUnusedSecret(dir string) (removed bool, err error) {
	config, err := usertext.ReadFile(filepath.Join(dir, configFile), maxFileBytes)
	if err != nil || strings.Contains(string(config), additionalSecretFile) {
		return false, err
	}
	err = os.Remove(filepath.Join(dir, additionalSecretFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
