package recovery

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/node/internal/identity"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// sourceKeys finds the control plane's keys in the server's source.
type sourceKeys struct {
	// constants are by package and name.
	constants map[[2]string]ast.Expr
	uses      []keyUse
}

// keyUse is an expression in a package that may be a key below root.
type keyUse struct {
	pkg, root string
	expr      ast.Expr
}

var recordConstant = regexp.MustCompile(`.Records?$`)

func (s *sourceKeys) visit(path, pkg string, node ast.Node) {
	use := func(root string, e ast.Expr) { s.uses = append(s.uses, keyUse{pkg, root, e}) }
	switch n := node.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			name := n.Names[i].Name
			s.constants[[2]string{pkg, name}] = value
			switch {
			case pkg == "etcdplane" && strings.HasPrefix(name, "key"):
				use("", value)
			case (pkg == "control" || pkg == "recovery") && recordConstant.MatchString(name):
				use("/records/", value)
			case strings.HasSuffix(path, "identity/snapshot.go"):
				use("/access/", value)
			}
		}
	case *ast.CallExpr:
		switch name := lastName(n.Fun); {
		case name == "OpPut" || name == "createOp":
			use("", n.Args[0])
		case (name == "GetRecord" || name == "ListRecords") && len(n.Args) == 2:
			use("/records/", n.Args[1])
		}
	case *ast.CompositeLit:
		for _, element := range n.Elts {
			switch field, isKeyed := element.(*ast.KeyValueExpr); {
			case !isKeyed:
			case lastName(n.Type) == "Record" && lastName(field.Key) == "Key":
				use("/records/", field.Value)
			case lastName(n.Type) == "values" && pkg == "identity":
				use("/access/", field.Key)
			}
		}
	}
}

func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// text returns the constant parts of a string expression.
func (s *sourceKeys) text(pkg string, e ast.Expr) (text string) {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ = strconv.Unquote(e.Value)
	case *ast.Ident:
		text = s.text(pkg, s.constants[[2]string{pkg, e.Name}])
	case *ast.SelectorExpr:
		text = s.text(lastName(e.X), e.Sel)
	case *ast.BinaryExpr:
		text = s.text(pkg, e.X) + s.text(pkg, e.Y)
	}
	return text
}

func keysInSource(t *testing.T) map[string]bool {
	s := &sourceKeys{constants: map[[2]string]ast.Expr{}}
	for part := range strings.FieldsSeq("backup control internal node shard") {
		must(t, filepath.WalkDir("../../../"+part, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			must(t, err)
			for node := range ast.Preorder(file) {
				s.visit(filepath.ToSlash(path), file.Name.Name, node)
			}
			return nil
		}))
	}
	keys := map[string]bool{}
	for _, u := range s.uses {
		if key := u.root + s.text(u.pkg, u.expr); !slices.Contains([]string{"", "/records/", "/access/", "/settings/"}, key) {
			keys[key] = true
		}
	}
	return keys
}

func TestEveryKeyOfTheControlPlaneIsCarriedOrLeftOutWithAReason(t *testing.T) {
	unlisted := keysInSource(t)
	for _, k := range kinds {
		isCarried := k.wire != 0 && k.read != nil && k.decode != nil && k.write != nil
		if isCarried == (k.leftOut != "") {
			t.Errorf("%v needs either wire, read, decode and write, or leftOut", k.keys)
		}
		for _, key := range k.keys {
			if !unlisted[key] {
				t.Errorf("%s is listed twice, or is not in the source", key)
			}
			delete(unlisted, key)
			if name, isAccess := strings.CutPrefix(key, "/access/"); isAccess && identity.IsBackedUp(name) != isCarried {
				t.Errorf("identity.IsBackedUp disagrees about %s", key)
			}
		}
	}
	for key := range unlisted {
		t.Errorf("recoveries would silently lose %s: add it to kinds", key)
	}
	for number, name := range carillonv1.ControlRecordKind_name {
		if number != 0 && !slices.Contains(BackedUpKinds(), carillonv1.ControlRecordKind(number)) {
			t.Errorf("%s is not in kinds", name)
		}
	}
}
