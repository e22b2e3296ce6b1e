package main

import (
	"bytes"
	"fmt"
	"go/constant"
	"go/format"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// ownPrefix marks the package's own types while they are printed, so that the unexported ones can be found and declared too.
const ownPrefix = "·"

var (
	ownType = regexp.MustCompile(ownPrefix + `\.(\w+)`)
	// generatedName matches the names that the compiler gives to some unnamed results, such as #rv1.
	generatedName = regexp.MustCompile(`#\w+`)
)

// declarations returns a Go file that has the same API as pkg, and no implementation.
func declarations(pkg *types.Package) ([]byte, error) {
	p := &printer{pkg: pkg, imports: map[string]string{}}
	pending := slices.DeleteFunc(pkg.Scope().Names(), func(name string) bool { return !token.IsExported(name) })
	var body strings.Builder
	for i := 0; i < len(pending); i++ {
		text := p.object(pkg.Scope().Lookup(pending[i]))
		for _, match := range ownType.FindAllStringSubmatch(text, -1) {
			if !slices.Contains(pending, match[1]) {
				pending = append(pending, match[1])
			}
		}
		body.WriteString(ownType.ReplaceAllString(text, "$1") + "\n")
	}
	var file bytes.Buffer
	fmt.Fprintf(&file, "package %s\n", pkg.Name())
	for _, path := range slices.Sorted(maps.Keys(p.imports)) {
		fmt.Fprintf(&file, "import %s %q\n", p.imports[path], path)
	}
	file.WriteString(body.String())
	return format.Source(file.Bytes())
}

// printer prints the declarations of one package and collects the imports that they need.
type printer struct {
	pkg *types.Package
	// imports maps import paths to names, which are numbered to keep them apart.
	imports map[string]string
}

func (p *printer) qualifier(pkg *types.Package) string {
	if pkg == p.pkg {
		return ownPrefix
	}
	if p.imports[pkg.Path()] == "" {
		p.imports[pkg.Path()] = fmt.Sprintf("%s_%d", pkg.Name(), len(p.imports))
	}
	return p.imports[pkg.Path()]
}

func (p *printer) typ(t types.Type) string {
	return generatedName.ReplaceAllString(types.TypeString(t, p.qualifier), "_")
}

func (p *printer) object(object types.Object) string {
	switch object := object.(type) {
	case *types.Const:
		return p.constant(object)
	case *types.Func:
		return p.function("", object)
	case *types.TypeName:
		return p.typeName(object)
	}
	return fmt.Sprintf("var %s %s", object.Name(), p.typ(object.Type()))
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
		return fmt.Sprintf("const %s = %s", c.Name(), value)
	}
	return fmt.Sprintf("const %s %s = %s", c.Name(), p.typ(c.Type()), value)
}

func (p *printer) function(receiver string, f *types.Func) string {
	return fmt.Sprintf("func %s %s%s { panic(0) }", receiver, f.Name(), strings.TrimPrefix(p.typ(f.Type()), "func"))
}

func (p *printer) typeName(name *types.TypeName) string {
	if alias, ok := name.Type().(*types.Alias); ok {
		return fmt.Sprintf("type %s = %s", p.typ(alias), p.typ(alias.Rhs()))
	}
	named := name.Type().(*types.Named)
	text := fmt.Sprintf("type %s %s", p.typ(named), p.underlying(named.Underlying()))
	for method := range named.Methods() {
		// An unexported method matters if it makes the type implement an interface of the package.
		if method.Exported() || p.isInterfaceMethod(method.Name()) {
			text += "\n" + p.function("("+p.typ(method.Signature().Recv().Type())+")", method)
		}
	}
	return text
}

func (p *printer) isInterfaceMethod(name string) bool {
	for _, declared := range p.pkg.Scope().Names() {
		if iface, ok := p.pkg.Scope().Lookup(declared).Type().Underlying().(*types.Interface); ok {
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
			fields = append(fields, p.typ(field.Type()))
		case field.Exported():
			fields = append(fields, field.Name()+" "+p.typ(field.Type()))
		}
	}
	if !types.Comparable(s) {
		fields = append(fields, "_ func()")
	}
	return "struct {\n" + strings.Join(fields, "\n") + "\n}"
}
