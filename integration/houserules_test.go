package integration

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/carillon-scheduler/carillon"

type file struct {
	path, pkg string
	ast       *ast.File
	imports   []string
}

// sources parses the tree's Go files, tests left out.
func sources(t *testing.T) []file {
	t.Helper()
	var files []file
	fset := token.NewFileSet()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel("..", path)
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") && rel != "." || d.Name() == "node_modules") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution|parser.ParseComments)
		if err != nil {
			return err
		}
		pkg := filepath.ToSlash(filepath.Dir(rel))
		one := file{path: filepath.ToSlash(rel), pkg: pkg, ast: f}
		for _, spec := range f.Imports {
			p, _ := strconv.Unquote(spec.Path.Value)
			one.imports = append(one.imports, p)
		}
		files = append(files, one)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 20 {
		t.Fatalf("found only %d Go files: the walk is broken", len(files))
	}
	return files
}

// TestPureCore: fsm and wheel know no clock, no randomness, no goroutine, no logging and no host zone.
func TestPureCore(t *testing.T) {
	forbidden := []string{"time", "math/rand", "math/rand/v2", "crypto/rand", "os", "log", "log/slog", "sync", "net", "context", "io/fs"}
	for _, f := range sources(t) {
		if !matchesPackage("fsm/... wheel internal/api/idhash", f.pkg) {
			continue
		}
		for _, imp := range f.imports {
			if slices.Contains(forbidden, imp) {
				t.Errorf("%s imports %s", f.path, imp)
			}
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt:
				t.Errorf("%s starts a goroutine", f.path)
			case *ast.SelectStmt:
				t.Errorf("%s selects", f.path)
			case *ast.ChanType:
				t.Errorf("%s uses a channel", f.path)
			case *ast.Ident:
				if f.pkg != "wheel" && (n.Name == "float64" || n.Name == "float32") {
					t.Errorf("%s uses floats", f.path)
				}
			}
			return true
		})
	}
}

// TestLockFileNamesNoPlace: what the TypeScript client is built with is pinned by version and checksum; where it comes from
// is up to whoever installs it.
func TestLockFileNamesNoPlace(t *testing.T) {
	funding := regexp.MustCompile(`(?s)"funding": (\{.*?\}|\[.*?\])`) // npm copies these links from the packages
	for _, dir := range []string{"typescript", "integration/console"} {
		lock, err := os.ReadFile(filepath.Join("..", dir, "package-lock.json"))
		if err != nil {
			t.Fatal(err)
		}
		text := funding.ReplaceAllString(string(lock), "")
		if strings.Contains(text, `"resolved"`) || strings.Contains(text, "://") || strings.Count(text, `"integrity"`) < 10 {
			t.Errorf("package-lock.json names where packages come from, or has no checksums: %s/.npmrc was not heeded", dir)
		}
	}
}
