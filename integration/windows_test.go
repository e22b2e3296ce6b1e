package integration

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	// ImportMap has the real paths of vendored imports.
	ImportMap map[string]string
	Module    struct{ Main bool }
}

// listedImporter resolves the imports of a package to packages that have been checked.
type listedImporter struct {
	from    *listedPackage
	checked map[string]*types.Package
}

func (i listedImporter) Import(path string) (*types.Package, error) {
	if vendored, ok := i.from.ImportMap[path]; ok {
		path = vendored
	}
	return i.checked[path], nil
}

// Compiling for another platform takes minutes. Checking the types, without the function bodies of dependencies, takes seconds.
func TestTheProgramTypeChecksForWindows(t *testing.T) {
	parallel(t)
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Module", "..")
	list.Env, list.Stderr = append(os.Environ(), "GOOS=windows", "GOARCH=amd64", "CGO_ENABLED=0"), t.Output()
	listed, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	fset, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	// go list prints each package after its dependencies.
	for packages := json.NewDecoder(bytes.NewReader(listed)); packages.More(); {
		var p listedPackage
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if checked[p.ImportPath] != nil {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		config := types.Config{
			Importer: listedImporter{&p, checked}, IgnoreFuncBodies: !p.Module.Main, Sizes: types.SizesFor("gc", "amd64"),
		}
		if checked[p.ImportPath], err = config.Check(p.ImportPath, fset, files, nil); err != nil {
			t.Fatalf("%s does not compile for Windows: %v", p.ImportPath, err)
		}
	}
}
