//go:build !(linux || darwin || freebsd)

package datadir

// Space knows nothing here.
func Space(string) (free, total uint64, err error) { return 0, 0, nil }
