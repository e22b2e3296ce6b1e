package node

import (
	"runtime/debug"
	"slices"
)

const (
	modulePath     = "github.com/carillon-scheduler/carillon"
	unknownVersion = "dev"
)

// Version is the build's version. The Makefile sets it through the linker. Other builds, such as those of go install, report the
// module version that the go command recorded, or "dev" if it recorded none.
var Version = unknownVersion

// The linker can set only a variable with a constant initializer, so the fallback has to be applied here.
func init() {
	if info, ok := debug.ReadBuildInfo(); ok && Version == unknownVersion {
		Version = moduleVersion(info)
	}
}

// moduleVersion returns the version of Carillon's module, which is a dependency in a program that embeds a node.
func moduleVersion(info *debug.BuildInfo) string {
	for _, module := range slices.Concat([]*debug.Module{&info.Main}, info.Deps) {
		if module.Path != modulePath {
			continue
		}
		if module.Replace != nil {
			module = module.Replace
		}
		if module.Version != "" && module.Version != "(devel)" {
			return module.Version
		}
	}
	return unknownVersion
}
