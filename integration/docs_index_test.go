package integration

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"testing"
)

func TestTheManualsIndexDescribesEveryPage(t *testing.T) {
	t.Parallel()
	index := readDoc(t, "../docs/README.md")
	err := fs.WalkDir(os.DirFS("../docs"), ".", func(page string, _ fs.DirEntry, err error) error {
		if page == "adr" { // The decision records have their own index.
			return fs.SkipDir
		}
		row := regexp.MustCompile(`(?m)^\| \[[^]]+\]\(` + regexp.QuoteMeta(page) + `\) \| .+\? \|$`)
		if path.Ext(page) == ".md" && page != "README.md" && !row.MatchString(index) {
			t.Errorf("docs/README.md needs a row for %s, with the question that the page answers", page)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
