//go:build !unix

package clusterinit

import "io/fs"

// copyOwner does nothing, because a new file inherits its permissions from its directory.
func copyOwner(fs.FileInfo, string) error { return nil }
