package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestAProbeRecoversFromAnErrorAndLeavesNoFile(t *testing.T) {
	dir := &Dir{path: filepath.Join(t.TempDir(), "data")}
	probe := dir.Probe()
	defer probe.Close()
	if err := probe.Write(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a write without a directory returns %v", err)
	}
	if err := errors.Join(os.Mkdir(dir.path, 0o700), probe.Write(), probe.Write()); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(dir.path); err != nil || len(entries) > 0 {
		t.Errorf("the directory holds %v, %v", entries, err)
	}
}
