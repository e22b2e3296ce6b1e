//go:build !linux

package command

// tether does nothing, because only Linux can kill a process group when this process dies.
func tether(int) (release func(), err error) { return func() {}, nil }
