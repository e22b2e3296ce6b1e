//go:build !(linux || darwin || freebsd)

package datadir

// Space returns zeros, because the size of a file system is not available on this platform.
func Space(string) (free, total uint64, err error) { return 0, 0, nil }
