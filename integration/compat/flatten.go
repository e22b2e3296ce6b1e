package main

import (
	"encoding/hex"
	"fmt"
	"go/types"
	"regexp"
)

// apidiff follows aliases within a package, but compares the types of other packages by name alone. It would reject a type that
// moved behind an alias, and would miss any later change to that type. Each version of the module is therefore printed as a single
// package, and apidiff compares those. With "type ShardCommand = shard.Command" in rpc, the package contains
//
//	type P<./rpc>_ShardCommand struct { ...the fields of shard.Command... }
//	func P<./node/route>_Send(P<./rpc>_ShardCommand)
//
// whichever of the two names Send uses. <path> is in hexadecimal, to form an identifier. A type without a public name starts with
// a lowercase p, so apidiff lets it be renamed, and compares it where the public API exposes it.

var (
	flatPrefix = regexp.MustCompile(`\b[Pp](2e[0-9a-f]*)_`)
	// flatField matches a change to an embedded field under its flat name. The field is also compared under its real name.
	flatField = regexp.MustCompile(`^\S+\.P2e[0-9a-f]*_\w+: `)
)

// flatten returns one Go file that declares the module's public API, and every type of the module that the API refers to.
func flatten(m *module) ([]byte, error) {
	aliases := m.publicAliases()
	p := &printer{}
	p.name = func(object types.Object) string {
		if !isWithin(object.Pkg().Path(), m.path) {
			return p.imported(object)
		}
		if target := definition(object); aliases[target] == object {
			object = target
		}
		p.declare(object)
		if alias, ok := aliases[object]; ok {
			object = alias
		}
		initial := 'p'
		if object.Exported() && isPublic(object.Pkg()) && m.find(object.Pkg().Path()) != nil {
			initial = 'P'
		}
		return fmt.Sprintf("%c%x_%s", initial, m.relative(object.Pkg()), object.Name())
	}
	return p.file("api", m.api())
}

// unflatten restores the package paths in a message about flattened modules.
func unflatten(message string) string {
	return flatPrefix.ReplaceAllStringFunc(message, func(prefix string) string {
		path, err := hex.DecodeString(prefix[1 : len(prefix)-1])
		if err != nil {
			return prefix
		}
		return string(path) + "."
	})
}
