package main

import (
	"context"
	"fmt"
	"go/types"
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

// recordGoAPI writes one file of declarations for each package. Internal packages are included because public ones refer to them.
func recordGoAPI(ctx context.Context, t *tree, baseline string) error {
	m, err := loadModule(ctx, t.dir)
	if err != nil {
		return err
	}
	dir, aliases := filepath.Join(t.scratch, "declarations"), m.publicAliases()
	for _, pkg := range m.packages {
		source, err := declarations(pkg, aliases)
		if err != nil {
			return fmt.Errorf("%s: %w", pkg.Path(), err)
		}
		if err := writePackage(filepath.Join(dir, m.relative(pkg)), source); err != nil {
			return err
		}
	}
	if err := pack(baseline, dir); err != nil {
		return err
	}
	return checkComplete(ctx, t, m.path, baseline)
}

// checkComplete compares a new baseline with its source, package by package. Whatever it lacks would never be protected.
func checkComplete(ctx context.Context, t *tree, modulePath, baseline string) error {
	dir, err := unpackModule(t, baseline)
	if err != nil {
		return err
	}
	exportData := filepath.Join(dir, "export-data")
	if _, err := apidiff(ctx, t, dir, "-m", "-w", exportData, modulePath); err != nil {
		return err
	}
	changes, err := apidiff(ctx, t, t.dir, "-m", "-allow-internal", exportData, modulePath)
	if err != nil {
		return err
	}
	if changes = slices.DeleteFunc(changes, mainPackageAdded.MatchString); len(changes) > 0 {
		return fmt.Errorf("the declarations differ from the source they were made of:\n%s", strings.Join(changes, "\n"))
	}
	return nil
}

func compareGoAPI(ctx context.Context, t *tree, baseline string) ([]string, error) {
	dir, err := unpackModule(t, baseline)
	if err != nil {
		return nil, err
	}
	released, err := loadModule(ctx, dir)
	if err != nil {
		return nil, err
	}
	if len(released.api()) == 0 {
		return nil, fmt.Errorf("%s declares nothing", baseline)
	}
	current, err := loadModule(ctx, t.dir)
	if err != nil {
		return nil, err
	}
	var changes []string
	// A removed package is reported once, instead of name by name.
	released.packages = slices.DeleteFunc(released.packages, func(pkg *types.Package) bool {
		removed := isPublic(pkg) && current.find(pkg.Path()) == nil
		if removed {
			changes = append(changes, fmt.Sprintf("package %s: removed", pkg.Path()))
		}
		return removed
	})
	incompatible, err := compareFlattened(ctx, t, dir, released, current)
	return slices.DeleteFunc(slices.Concat(changes, incompatible, mergedTypes(released, current)), func(change string) bool {
		return slices.ContainsFunc(allowedChanges, func(allowed *regexp.Regexp) bool { return allowed.MatchString(change) })
	}), err
}

// compareFlattened returns the incompatible changes between two versions. It adds a package for each to the module in dir.
func compareFlattened(ctx context.Context, t *tree, dir string, released, current *module) ([]string, error) {
	for name, m := range map[string]*module{"flat-released": released, "flat-current": current} {
		source, err := flatten(m)
		if err != nil {
			return nil, err
		}
		if err := writePackage(filepath.Join(dir, name), source); err != nil {
			return nil, err
		}
	}
	changes, err := apidiff(ctx, t, dir, "-incompatible", "./flat-released", "./flat-current")
	changes = slices.DeleteFunc(changes, flatField.MatchString)
	for i, change := range changes {
		changes[i] = unflatten(change)
	}
	return changes, err
}

// mergedTypes reports distinct types that have become one. apidiff allows that, but a type switch over both no longer compiles,
// and errors.As no longer tells them apart.
func mergedTypes(released, current *module) (changes []string) {
	var before, after []types.Object
	for _, was := range released.api() {
		now, ok := current.find(was.Pkg().Path()).Scope().Lookup(was.Name()).(*types.TypeName)
		if !ok {
			continue
		}
		for i, other := range before {
			if isSameType(now, after[i]) && !isSameType(was, other) {
				changes = append(changes, fmt.Sprintf("%s.%s: merged with %s.%s",
					released.relative(was.Pkg()), was.Name(), released.relative(other.Pkg()), other.Name()))
			}
		}
		before, after = append(before, was), append(after, now)
	}
	return changes
}

func isSameType(a, b types.Object) bool {
	return types.Identical(definition(a).Type(), definition(b).Type())
}

// apidiff runs the tool in dir and returns the changes that it lists.
func apidiff(ctx context.Context, t *tree, dir string, args ...string) ([]string, error) {
	out, err := t.tool(ctx, dir, "apidiff", args...)
	changes := lines(out)
	for i, line := range changes {
		changes[i] = strings.TrimPrefix(line, "- ")
	}
	return changes, err
}

// unpackModule extracts a baseline as a module with the tree's dependencies, and returns its directory.
func unpackModule(t *tree, baseline string) (string, error) {
	dir, err := os.MkdirTemp(t.scratch, "released-")
	if err != nil {
		return "", err
	}
	for _, name := range []string{"go.mod", "go.sum"} {
		content, err := os.ReadFile(filepath.Join(t.dir, name))
		if err != nil {
			return "", err
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			return "", err
		}
	}
	return dir, unpack(baseline, dir)
}

func writePackage(dir string, source []byte) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "api.go"), source, 0o644)
}
