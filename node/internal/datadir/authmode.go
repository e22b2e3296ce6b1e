package datadir

import (
	"errors"
	"io/fs"
	"os"
)

// authModeFile holds a copy of the cluster's authentication mode, so that losing the control plane's data does not turn it off.
const authModeFile = "auth-mode"

// AuthMode returns the record that SaveAuthMode has stored, or nil if there is none.
func (d *Dir) AuthMode() ([]byte, error) {
	if d.inMemory {
		return nil, nil
	}
	record, err := os.ReadFile(d.file(authModeFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return record, err
}

// SaveAuthMode durably stores the record of the authentication mode. Calls must not overlap.
func (d *Dir) SaveAuthMode(record []byte) error { return d.writeFile(authModeFile, record) }
