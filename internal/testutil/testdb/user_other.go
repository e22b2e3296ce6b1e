//go:build !linux

package testdb

import "syscall"

func giveToServerUser(string) error { return nil }

func serverAttributes() *syscall.SysProcAttr { return nil }
