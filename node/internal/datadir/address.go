package datadir

import (
	"errors"
	"fmt"
	"os"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

const addressFile = "address"

// WriteAddress records the address of the API, for scripts that let the node choose its port.
func (d *Dir) WriteAddress(address string) error {
	if d.inMemory {
		return nil
	}
	if err := atomicfile.Write(d.file(addressFile), []byte(address+"\n"), 0o644); err != nil {
		return fmt.Errorf("write address file: %w", err)
	}
	return nil
}

// RemoveAddress removes the address file that an earlier start left behind.
func (d *Dir) RemoveAddress() error {
	if err := os.Remove(d.file(addressFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove address file: %w", err)
	}
	return nil
}
