package membership

import "github.com/carillon-scheduler/carillon/fsm/bound"

// playsPreviousRelease is empty in production. The upgrade test sets it with go build -ldflags -X, which gives it a binary of a
// lower level without compiling the program twice.
var playsPreviousRelease string

// supportedLevel returns the highest state machine level that this node tells the cluster it supports.
func supportedLevel() uint32 {
	if playsPreviousRelease != "" {
		return bound.MaxLevel - 1
	}
	return bound.MaxLevel
}
