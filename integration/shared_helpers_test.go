package integration

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// helperCopies match code that does the job of a shared helper. Each must match its example.
var helperCopies = []struct{ pattern, example, use string }{
	{`exec\.Command\(.*"serve"`, `cmd := exec.Command(binary, "serve")`, "testserver or launch"},
	{`go func\(\) \{\s*(\w+ <-|if err :=) node\.Run\(`, `go func() { ended <- node.Run(ctx, cfg) }()`, "testnode"},
	{`for .*deadline.* := .*time\.Sleep\(`, `for deadline := time.Now().Add(limit); !done(); time.Sleep(pause) {`, "testwait"},
}

func TestNoCopiesOfTheLauncherOrOfTestwait(t *testing.T) {
	root, texts := os.DirFS(".."), map[string][]byte{}
	requireOK(t, fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
		case d.IsDir() && (d.Name() == "node_modules" || path != "." && strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case strings.HasSuffix(path, ".go") && (strings.HasSuffix(path, "_test.go") || matchesPackage("{cli/bench,integration}/...", path)):
			texts[path], err = fs.ReadFile(root, path)
		}
		return err
	}))
	for _, c := range helperCopies {
		pattern := regexp.MustCompile(c.pattern)
		for path, text := range texts {
			if found := pattern.Find(text); found != nil && path != "integration/shared_helpers_test.go" {
				t.Errorf("%s has %q: use %s, as CONTRIBUTING.md describes", path, found, c.use)
			}
		}
		if !pattern.MatchString(c.example) {
			t.Errorf("%s does not match its example", pattern)
		}
	}
}
