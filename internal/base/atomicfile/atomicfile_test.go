package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantFile checks the content of a file, and the number of entries in its directory.
func wantFile(t *testing.T, path, want string, entries int) {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	if all, err := os.ReadDir(filepath.Dir(path)); err != nil || string(content) != want || len(all) != entries {
		t.Errorf("the content is %q, among %v, %v; want %q, among %d entries", content, all, err, want, entries)
	}
}

func TestAnInterruptedWriteKeepsTheOldContentAndDoesNotBlockTheNext(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a", "b", "file")
	must(t, MkdirAll(filepath.Dir(path), 0o700))
	must(t, Write(path, []byte("old"), 0o600))
	f, err := Begin(path, path+Suffix, 0o644)
	must(t, err)
	_, err = f.Write([]byte("interrupted"))
	must(t, errors.Join(err, f.temporary.Close()))
	wantFile(t, path, "old", 2)

	must(t, Write(path, []byte("new"), 0o600))
	wantFile(t, path, "new", 1)
	info, err := os.Stat(path)
	if must(t, err); runtime.GOOS != "windows" && info.Mode() != 0o600 {
		t.Errorf("the mode is %v", info.Mode())
	}
}

func TestOnlyTheFirstOfTwoNewFilesIsKept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	second, err := Begin(path, UniqueName(path), 0o600)
	must(t, err)
	must(t, Create(path, []byte("first"), 0o600))
	for _, err := range []error{second.CommitNew(), Create(path, nil, 0o600)} {
		if !errors.Is(err, fs.ErrExist) {
			t.Errorf("got %v", err)
		}
	}
	wantFile(t, path, "first", 1)
}

func TestATemporaryNameIsALockUntilItIsDiscarded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	must(t, Write(path, []byte("old"), 0o600))
	f, err := Begin(path, path+".lock", 0o600)
	must(t, err)
	if _, err := Begin(path, path+".lock", 0o600); !errors.Is(err, fs.ErrExist) {
		t.Errorf("got %v", err)
	}
	must(t, f.Discard())
	wantFile(t, path, "old", 1)
}
