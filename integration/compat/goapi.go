package main

import (
	"context"
	"fmt"
	"go/importer"
	"go/token"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The baseline of the Go API is source code: the declarations of the release, without their implementation. apidiff's own
// baselines are compiler export data, whose format changes between Go versions. Source compiles with every later toolchain.

// allowedChanges match the changes that apidiff reports as incompatible and that the promise allows.
var allowedChanges = []*regexp.Regexp{
	// A new RPC adds a method to the generated interfaces. Implementations embed the Unimplemented handler.
	regexp.MustCompile(`^\./proto/\S+connect\.\w+Service(Client|Handler)\.\w+: added$`),
	// Version constants exist in order to change.
	regexp.MustCompile(`^\./fsm\.MaxLevel: value changed from `),
}

// mainPackageAdded matches what apidiff prints about the main packages, which the declarations leave out.
var mainPackageAdded = regexp.MustCompile(`^(Compatible changes:|package \S+: added)$`)

func recordGoAPI(ctx context.Context, t *tree, baseline string) error {
	dir := filepath.Join(t.scratch, "declarations")
	if err := writeDeclarations(ctx, t, dir); err != nil {
		return err
	}
	if err := pack(baseline, dir); err != nil {
		return err
	}
	// Whatever the declarations lack would show up as an addition, and would never be protected.
	changes, err := apidiff(ctx, t, baseline)
	if err != nil {
		return err
	}
	if changes = slices.DeleteFunc(changes, mainPackageAdded.MatchString); len(changes) > 0 {
		return fmt.Errorf("the declarations differ from the source they were made of:\n%s", strings.Join(changes, "\n"))
	}
	return nil
}

func compareGoAPI(ctx context.Context, t *tree, baseline string) ([]string, error) {
	changes, err := apidiff(ctx, t, baseline, "-incompatible")
	return slices.DeleteFunc(changes, func(change string) bool {
		return slices.ContainsFunc(allowedChanges, func(allowed *regexp.Regexp) bool { return allowed.MatchString(change) })
	}), err
}

// apidiff compiles the baseline with the tree's dependencies and returns the changes from it to the tree.
func apidiff(ctx context.Context, t *tree, baseline string, flags ...string) ([]string, error) {
	module, err := modulePath(ctx, t)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(t.scratch, "released-")
	if err != nil {
		return nil, err
	}
	if err := unpack(baseline, dir); err != nil {
		return nil, err
	}
	for _, name := range []string{"go.mod", "go.sum"} {
		content, err := os.ReadFile(filepath.Join(t.dir, name))
		if err != nil {
			return nil, err
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			return nil, err
		}
	}
	exportData := filepath.Join(dir, "export-data")
	if _, err := t.tool(ctx, dir, "apidiff", "-m", "-w", exportData, module); err != nil {
		return nil, err
	}
	out, err := t.tool(ctx, t.dir, "apidiff", append(flags, "-m", exportData, module)...)
	if err != nil {
		return nil, err
	}
	changes := lines(out)
	for i, line := range changes {
		changes[i] = strings.TrimPrefix(line, "- ")
	}
	return changes, nil
}

func modulePath(ctx context.Context, t *tree) (string, error) {
	out, err := output(ctx, t.dir, "go", "list", "-m")
	return strings.TrimSpace(string(out)), err
}

// writeDeclarations writes one file of declarations for each package of the tree. Internal packages are included because
// public ones may refer to them; apidiff does not compare them. A main package cannot be imported, so it is left out.
func writeDeclarations(ctx context.Context, t *tree, dir string) error {
	module, err := modulePath(ctx, t)
	if err != nil {
		return err
	}
	out, err := output(ctx, t.dir, "go", "list", "-buildvcs=false", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./...")
	if err != nil {
		return err
	}
	exportFiles := map[string]string{}
	for _, line := range lines(out) {
		path, file, _ := strings.Cut(line, " ")
		exportFiles[path] = file
	}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exportFiles[path])
	})
	for path, file := range exportFiles {
		relative, isOwn := strings.CutPrefix(path+"/", module+"/")
		if !isOwn || file == "" {
			continue
		}
		pkg, err := packages.Import(path)
		if err != nil {
			return err
		}
		if pkg.Name() == "main" {
			continue
		}
		source, err := declarations(pkg)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if err := os.MkdirAll(filepath.Join(dir, relative), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, relative, "api.go"), source, 0o644); err != nil {
			return err
		}
	}
	return nil
}
