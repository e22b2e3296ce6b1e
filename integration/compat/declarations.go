package main

import (
	"bytes"
	"fmt"
	"go/constant"
	"go/format"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

var (
	// markedType matches a type's name as printer.typ first prints it: the path of its package between dots, then the name.
	markedType = regexp.MustCompile(`·([^·]+)·\.([\pL\d_]+)`)
	// generatedName matches the names that the compiler gives to some unnamed results, such as #rv1.
	generatedName = regexp.MustCompile(`#\w+`)
)

// declarations returns a Go file that has the same API as pkg, and no implementation. aliases are the module's publicAliases.
func declarations(pkg *types.Package, aliases map[types.Object]types.Object) ([]byte, error) {
	p := &printer{}
	p.name = func(object types.Object) string {
		if object.Pkg() == pkg {
			p.declare(object)
			return object.Name()
		}
		// The inferred type of a constant or variable may be defined in a package that pkg cannot import.
		if alias, ok := aliases[definition(object)]; ok && !mayImport(pkg.Path(), object.Pkg().Path()) {
			object = alias
		}
		return p.imported(object)
	}
	return p.file(pkg.Name(), exported(pkg))
}

// printer prints one file of declarations.
type printer struct {
	// name returns what the file calls an object. It must pass the object to declare or to imported.
	name func(types.Object) string

	declared []types.Object
	imports  []*types.Package
}

// file prints the roots and all declarations and imports that they need.
func (p *printer) file(packageName string, roots []types.Object) ([]byte, error) {
	for _, root := range roots {
		p.name(root)
	}
	var body, file bytes.Buffer
	for i := 0; i < len(p.declared); i++ { // printing appends to the list
		fmt.Fprintln(&body, p.object(p.declared[i]))
	}
	fmt.Fprintf(&file, "package %s\n", packageName)
	for i, pkg := range p.imports {
		fmt.Fprintf(&file, "import %s_%d %q\n", pkg.Name(), i, pkg.Path())
	}
	return format.Source(append(file.Bytes(), body.Bytes()...))
}

func (p *printer) declare(object types.Object) { intern(&p.declared, object) }

// imported returns an object's qualified name. Imports are numbered to keep equal package names apart.
func (p *printer) imported(object types.Object) string {
	return fmt.Sprintf("%s_%d.%s", object.Pkg().Name(), intern(&p.imports, object.Pkg()), object.Name())
}

// intern returns the index of item in list, after appending it if it is missing.
func intern[T comparable](list *[]T, item T) int {
	if i := slices.Index(*list, item); i >= 0 {
		return i
	}
	*list = append(*list, item)
	return len(*list) - 1
}

func (p *printer) typ(t types.Type) string {
	packages := map[string]*types.Package{}
	text := types.TypeString(t, func(pkg *types.Package) string {
		packages[pkg.Path()] = pkg
		return "·" + pkg.Path() + "·"
	})
	return markedType.ReplaceAllStringFunc(generatedName.ReplaceAllString(text, "_"), func(marked string) string {
		parts := markedType.FindStringSubmatch(marked)
		return p.name(packages[parts[1]].Scope().Lookup(parts[2]))
	})
}

func (p *printer) object(object types.Object) string {
	switch object := object.(type) {
	case *types.Const:
		return p.constant(object)
	case *types.Func:
		return p.function(p.name(object), object)
	case *types.TypeName:
		return p.typeName(object)
	}
	return fmt.Sprintf("var %s %s", p.name(object), p.typ(object.Type()))
}

func (p *printer) constant(c *types.Const) string {
	value := c.Val().ExactString()
	if c.Val().Kind() == constant.Float {
		value = "1.0 * " + value // The exact form is a fraction, which must not become an integer division.
	}
	if basic, ok := c.Type().(*types.Basic); ok && basic.Info()&types.IsUntyped != 0 {
		if basic.Kind() == types.UntypedRune {
			value = `'\x00' + ` + value
		}
		return fmt.Sprintf("const %s = %s", p.name(c), value)
	}
	return fmt.Sprintf("const %s %s = %s", p.name(c), p.typ(c.Type()), value)
}

func (p *printer) function(name string, f *types.Func) string {
	return fmt.Sprintf("func %s%s { panic(0) }", name, strings.TrimPrefix(p.typ(f.Type()), "func"))
}

func (p *printer) typeName(name *types.TypeName) string {
	if alias, ok := name.Type().(*types.Alias); ok {
		return fmt.Sprintf("type %s = %s", p.typ(alias), p.typ(alias.Rhs()))
	}
	named := name.Type().(*types.Named)
	text := fmt.Sprintf("type %s %s", p.typ(named), p.underlying(named.Underlying()))
	for method := range named.Methods() {
		// An unexported method matters if it makes the type implement an interface of the package.
		if method.Exported() || isInterfaceMethod(method.Pkg(), method.Name()) {
			text += "\n" + p.function("("+p.typ(method.Signature().Recv().Type())+") "+method.Name(), method)
		}
	}
	return text
}

func isInterfaceMethod(pkg *types.Package, name string) bool {
	for _, declared := range pkg.Scope().Names() {
		if iface, ok := pkg.Scope().Lookup(declared).Type().Underlying().(*types.Interface); ok {
			for method := range iface.Methods() {
				if method.Name() == name {
					return true
				}
			}
		}
	}
	return false
}

// underlying prints a type's definition. Of a struct's private fields it keeps only whether they allow comparison.
func (p *printer) underlying(t types.Type) string {
	s, ok := t.(*types.Struct)
	if !ok {
		return p.typ(t)
	}
	var fields []string
	for field := range s.Fields() {
		switch {
		case field.Embedded():
			embedded := p.typ(field.Type())
			fields = append(fields, embedded)
			// An embedded field takes its type's name. Where flatten has changed that, an ordinary field preserves it.
			if name, _, _ := strings.Cut(embedded, "["); field.Exported() && flatPrefix.MatchString(name) {
				fields = append(fields, field.Name()+" "+embedded)
			}
		case field.Exported():
			fields = append(fields, field.Name()+" "+p.typ(field.Type()))
		}
	}
	if !types.Comparable(s) {
		fields = append(fields, "_ func()")
	}
	return "struct {\n" + strings.Join(fields, "\n") + "\n}"
}
