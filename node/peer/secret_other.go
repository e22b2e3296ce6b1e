//go:build !unix

package peer

import "io/fs"

// isExposed is false because this platform has no Unix permission bits; Go synthesizes them.
func isExposed(fs.FileInfo) bool { return false }
