package main

import (
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	repository = "../.."
	module     = "github.com/carillon-scheduler/carillon/"
)

func TestDeclaredPathsExist(t *testing.T) {
	t.Parallel()
	for _, s := range steps {
		if !s.always && len(s.covers) == 0 {
			t.Errorf("%s declares no paths", s.name)
		}
		for _, name := range s.covers {
			if _, err := os.Stat(filepath.Join(repository, name)); err != nil {
				t.Errorf("%s: %v", s.name, err)
			}
		}
	}
}

func TestLintersCompatibilityAndGoTestsAlwaysRun(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"check-gen", "lint", "lint-peers", "lint-python", "lint-js", "check-compat", "test"} {
		runsTarget := func(s step) bool { return s.always && slices.Contains(strings.Fields(s.command), target) }
		if !slices.ContainsFunc(steps, runsTarget) {
			t.Errorf("make %s does not always run", target)
		}
	}
}

func TestSuitesCoverWhatTheirGoFilesImport(t *testing.T) {
	t.Parallel()
	imports := map[string][]string{}
	err := filepath.WalkDir(repository, func(file string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(filepath.ToSlash(file), repository+"/")
		if entry.IsDir() && (name == "bin" || entry.Name() == "node_modules" || entry.Name() == ".git") {
			return filepath.SkipDir
		}
		// cli.go imports every command, but a suite depends only on those that it runs.
		if path.Ext(name) != ".go" || name == "cli/cli.go" {
			return nil
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range parsed.Imports {
			if dir, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module); isOurs {
				imports[name] = append(imports[name], dir)
			}
		}
		return nil
	})
	if err != nil || len(imports) == 0 {
		t.Fatalf("found %d files with imports: %v", len(imports), err)
	}
	for _, s := range steps {
		missing := map[string]string{}
		for name, dirs := range imports {
			for _, dir := range dirs {
				if s.coversFile(name) && !s.coversFile(dir) {
					missing[dir] = name
				}
			}
		}
		for dir, name := range missing {
			t.Errorf("%s covers %s but not %s, which that file imports", s.name, name, dir)
		}
	}
}
