package objstore

import (
	"fmt"
	"io"
	"testing"
)

func TestADirectoryListsReadsAndRemovesFilesInFolders(t *testing.T) {
	dir, ctx := Directory(t.TempDir()), t.Context()
	must(t, WriteFile(ctx, dir, "a/b/file", []byte("content")))
	must(t, WriteFile(ctx, dir, "a/other", []byte("x")))
	wantListed := func(folder, want string) {
		t.Helper()
		if objects, err := dir.List(ctx, folder); err != nil || fmt.Sprint(objects) != want {
			t.Errorf("%q has %v, %v; want %s", folder, objects, err, want)
		}
	}
	wantListed("a", "[{b 0 true} {other 1 false}]")
	wantListed("absent", "[]")

	file, err := dir.OpenRange(ctx, "a/b/file", 4, 100)
	must(t, err)
	if part, err := io.ReadAll(file); err != nil || string(part) != "ent" {
		t.Errorf("the range is %q, %v", part, err)
	}
	must(t, file.Close())

	must(t, dir.Remove(ctx, "a/b/file"))
	wantListed("a", "[{other 1 false}]")
	must(t, dir.Remove(ctx, "a/other"))
	wantListed("", "[]")
}
