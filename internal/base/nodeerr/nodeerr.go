// Package nodeerr has the errors of a node that decide a command's exit code or advice. They are defined here so that the command
// line can recognize them without linking the server. It keeps no state.
package nodeerr

import "errors"

var (
	// ErrDataDirInUse means that another process is running on the data directory.
	ErrDataDirInUse = errors.New("data directory is in use")
	// ErrStorageFailed is wrapped by the error of node.Run when the data directory's disk has too little space. `carillon serve`
	// exits with code 70 for it, as it does when storage fails while the node runs.
	ErrStorageFailed = errors.New("storage failed")
	// ErrNoRescue means that a data directory cannot be turned into a cluster of one node, or already is one.
	ErrNoRescue = errors.New("cannot be rescued")
)
