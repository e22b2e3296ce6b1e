package node

import (
	"runtime/debug"

	"github.com/carillon-scheduler/carillon/internal/base/version"
)

// Version is the build's version, such as "0.5.0" for a release or "0.5.0-dev+0123456789ab" for a development build.
// The linker's -X flag can set it. Otherwise it is the version of the source, with the commit if the go command recorded one.
var Version string

// The linker cannot set a variable that a function call initializes, so the default has to be applied here.
func init() {
	if Version == "" {
		info, _ := debug.ReadBuildInfo()
		Version = version.OfBuild(info)
	}
}
