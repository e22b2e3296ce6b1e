package store

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// What waits in a table's buffer is written by each call that Pebble relies on, or that call fails.
func TestATableIsWrittenBeforeItIsSynced(t *testing.T) {
	for name, end := range map[string]func(vfs.File) error{
		"sync": vfs.File.Sync, "sync of data": vfs.File.SyncData, "close": vfs.File.Close,
		"sync of a part": func(f vfs.File) error { _, err := f.SyncTo(1); return err },
	} {
		for _, failure := range []error{nil, errorfs.ErrInjected} {
			writes := 0
			fs := tableBuffers{errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind != errorfs.OpFileWrite {
					if op.Kind != errorfs.OpCreate && writes == 0 {
						t.Errorf("%s comes before the write", name)
					}
					return nil
				}
				writes++
				return failure
			}))}
			f, err := fs.Create("1.sst", vfs.WriteCategoryUnspecified)
			for i := 0; i < 10 && err == nil; i++ {
				_, err = f.Write(make([]byte, 4096))
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := end(f); !errors.Is(err, failure) || writes != 1 {
				t.Errorf("%s: %v after %d writes; want %v after one", name, err, writes, failure)
			}
		}
	}
}
