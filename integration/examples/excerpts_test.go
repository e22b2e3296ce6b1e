// Package examples tests the applications in examples/, and the guides' excerpts of them. Running the applications needs the build tag
// "examples".
package examples

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	indentation = regexp.MustCompile(`(?m)^[ \t]+`)
	// excerpt matches a code block whose first line is a comment with only the path of an example's file.
	excerpt = regexp.MustCompile("(?ms)^```\\w*\n(?:#|//|--) (examples/\\S+)\n(.*?)^```$")
)

func readUnindented(tree fs.FS, name string) (string, error) {
	text, err := fs.ReadFile(tree, name)
	return indentation.ReplaceAllString(string(text), ""), err
}

// checkExcerpts returns the number of excerpts in the tree's Markdown files, and describes those that differ from their sources.
func checkExcerpts(t *testing.T, tree fs.FS) (count int, stale []string) {
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && name != "." && (entry.Name()[0] == '.' || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, ".md") {
			return err
		}
		page, err := readUnindented(tree, name)
		for _, block := range excerpt.FindAllStringSubmatch(page, -1) {
			count++
			if source, err := readUnindented(tree, block[1]); err != nil {
				stale = append(stale, fmt.Sprintf("%s: %v", name, err))
			} else if !strings.Contains("\n"+source, "\n"+strings.TrimSpace(block[2])+"\n") {
				stale = append(stale, fmt.Sprintf("%s: %s does not have these lines:\n%s", name, block[1], block[2]))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return count, stale
}

func TestTheGuidesExcerptsMatchTheExamples(t *testing.T) {
	if count, stale := checkExcerpts(t, os.DirFS("../..")); count == 0 || len(stale) > 0 {
		t.Errorf("%d of %d excerpts are out of date:\n%s", len(stale), count, strings.Join(stale, "\n"))
	}
}

func TestOnlyContiguousWholeLinesAreAnExcerpt(t *testing.T) {
	for block, wantStale := range map[string]int{
		"# examples/a\ntwo\nthree": 0, "// examples/a\none\nthree": 1, "# examples/a\nthr": 1, "# examples/missing\none": 1,
	} {
		count, stale := checkExcerpts(t, fstest.MapFS{
			"examples/a":    {Data: []byte("one\n\ttwo\n\tthree\n")},
			"docs/guide.md": {Data: []byte("```python\n" + block + "\n```\n")},
		})
		if count != 1 || len(stale) != wantStale {
			t.Errorf("%q: found %d excerpts, and reported %q", block, count, stale)
		}
	}
}
