// Package version defines Carillon's version. Package node reports it, and the OpenAPI generator writes it into the document.
// The package has no state, so it is safe for concurrent use.
package version

import (
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
)

// Source is the version of this source tree. It ends in "-dev", except in the commit of a release.
// The script packaging/version reads it, and a test checks that the packages repeat it.
// docs/reference/compatibility.md says how to raise it.
const Source = "0.6.0-dev"

const modulePath = "github.com/carillon-scheduler/carillon"

// pseudoVersion matches the version that the go command gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// OfBuild returns the version of a binary from the information that the go command recorded in it, which may be nil.
// A tagged commit has the version of its tag. Any other has Source, followed by the commit unless it is an unmodified release.
// The script packaging/version prints the same format.
func OfBuild(info *debug.BuildInfo) string {
	recorded := moduleVersion(info)
	if recorded == "" {
		return Source
	}
	match := pseudoVersion.FindStringSubmatch(recorded)
	if match == nil {
		return strings.TrimPrefix(recorded, "v")
	}
	return withCommit(Source, match[1], match[2] != "")
}

// withCommit appends the commit as semantic versioning's build metadata, which tells development builds apart.
func withCommit(source, commit string, modified bool) string {
	switch {
	case modified:
		return source + "+" + commit + ".dirty"
	case strings.HasSuffix(source, "-dev"):
		return source + "+" + commit
	default:
		return source
	}
}

// moduleVersion returns the recorded version of Carillon's module, or "" if there is none.
// The module is a dependency in a program that embeds a node.
func moduleVersion(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	for _, module := range slices.Concat([]*debug.Module{&info.Main}, info.Deps) {
		if module.Path != modulePath {
			continue
		}
		if module.Replace != nil {
			module = module.Replace
		}
		if module.Version != "(devel)" {
			return module.Version
		}
	}
	return ""
}
