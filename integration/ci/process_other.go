//go:build !unix

package main

import "os/exec"

// cancelWithChildren does nothing without process groups. The checks need Linux, but "go build ./..." must work everywhere.
func cancelWithChildren(*exec.Cmd) {}
