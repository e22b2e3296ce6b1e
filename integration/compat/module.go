package main

import (
	"context"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// A module holds the types of one version of the Go source.
type module struct {
	path string
	// packages are sorted by path. A main package cannot be imported, so it is left out.
	packages []*types.Package
}

// loadModule compiles the module in dir and reads its types.
func loadModule(ctx context.Context, dir string) (*module, error) {
	out, err := output(ctx, dir, "go", "list", "-m")
	if err != nil {
		return nil, err
	}
	m := &module{path: strings.TrimSpace(string(out))}
	out, err = output(ctx, dir, "go", "list", "-buildvcs=false", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./...")
	if err != nil {
		return nil, err
	}
	exportFiles := map[string]string{}
	for _, line := range lines(out) {
		path, file, _ := strings.Cut(line, " ")
		exportFiles[path] = file
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exportFiles[path])
	})
	for _, path := range slices.Sorted(maps.Keys(exportFiles)) {
		if !isWithin(path, m.path) || exportFiles[path] == "" {
			continue
		}
		pkg, err := compiled.Import(path)
		if err != nil {
			return nil, err
		}
		if pkg.Name() != "main" {
			m.packages = append(m.packages, pkg)
		}
	}
	return m, nil
}

func isWithin(path, root string) bool { return strings.HasPrefix(path+"/", root+"/") }

// mayImport applies Go's rule for internal packages.
func mayImport(from, path string) bool {
	i := strings.LastIndex(path+"/", "/internal/")
	return i < 0 || isWithin(from, path[:i])
}

func isPublic(pkg *types.Package) bool { return mayImport("", pkg.Path()) }

// relative returns a package's path in the form ./node/route.
func (m *module) relative(pkg *types.Package) string {
	return "." + strings.TrimPrefix(pkg.Path(), m.path)
}

// find returns the package with an import path, or nil.
func (m *module) find(path string) *types.Package {
	for _, pkg := range m.packages {
		if pkg.Path() == path {
			return pkg
		}
	}
	return nil
}

// api returns the declarations that other modules can name.
func (m *module) api() (objects []types.Object) {
	for _, pkg := range m.packages {
		if isPublic(pkg) {
			objects = append(objects, exported(pkg)...)
		}
	}
	return objects
}

func exported(pkg *types.Package) (objects []types.Object) {
	for _, name := range pkg.Scope().Names() {
		if token.IsExported(name) {
			objects = append(objects, pkg.Scope().Lookup(name))
		}
	}
	return objects
}

// publicAliases maps types that are defined in internal packages to the first public alias of each.
func (m *module) publicAliases() map[types.Object]types.Object {
	aliases := map[types.Object]types.Object{}
	for _, object := range m.api() {
		if target := definition(object); slices.Contains(m.packages, target.Pkg()) && !isPublic(target.Pkg()) && aliases[target] == nil {
			aliases[target] = object
		}
	}
	return aliases
}

// definition returns the defined type for which object is merely another name, or else object itself.
func definition(object types.Object) types.Object {
	alias, ok := object.Type().(*types.Alias)
	if !ok || alias.Obj() != object {
		return object
	}
	named, ok := types.Unalias(alias).(*types.Named)
	if !ok || named.TypeArgs().Len() != alias.TypeParams().Len() {
		return object
	}
	for i := range named.TypeArgs().Len() {
		param := alias.TypeParams().At(i)
		if named.TypeArgs().At(i) != param || !types.Identical(param.Constraint(), named.TypeParams().At(i).Constraint()) {
			return object
		}
	}
	return named.Obj()
}
