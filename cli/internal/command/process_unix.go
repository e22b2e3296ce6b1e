//go:build unix

package command

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// terminateGroup sends SIGTERM to the program's group, and SIGCONT so that stopped
// processes receive it too.
func terminateGroup(cmd *exec.Cmd) {
	signalGroup(cmd, syscall.SIGTERM)
	signalGroup(cmd, syscall.SIGCONT)
}

// killGroup kills the program and its process group.
func killGroup(cmd *exec.Cmd) {
	signalGroup(cmd, syscall.SIGKILL)
	_ = cmd.Process.Kill() // in case it joined another group; it may have exited already
}

// signalGroup ignores the error, which only means that the group is empty.
func signalGroup(cmd *exec.Cmd, s syscall.Signal) { _ = syscall.Kill(-cmd.Process.Pid, s) }

// checkScript returns an error if path is a text file that the kernel would not
// execute, because its #! line is missing or names an interpreter that does not exist.
// An unreadable file passes, since it may still be executable.
func checkScript(path string) error {
	head := headOf(path)
	line, _, _ := strings.Cut(head, "\n")
	rest, named := strings.CutPrefix(line, "#!")
	words := strings.FieldsFunc(rest, func(r rune) bool { return r == ' ' || r == '\t' })
	switch {
	case head == "" || strings.Contains(head, "\x00"):
		return nil
	case !named || len(words) == 0:
		return errors.New("the script does not start with an interpreter line such as #!/bin/sh")
	case strings.HasSuffix(words[0], "\r"), len(words) == 2 && filepath.Base(words[0]) == "env" && strings.HasSuffix(line, "\r"):
		return errors.New("the script has CR LF line endings; convert them to LF")
	}
	if _, err := os.Stat(words[0]); err != nil {
		return fmt.Errorf("its interpreter: %w", err)
	}
	return nil
}

// headOf returns the part of a file in which the kernel looks for a #! line, or "" if
// the file cannot be read.
func headOf(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	head, err := io.ReadAll(io.LimitReader(file, 256))
	if errors.Join(err, file.Close()) != nil {
		return ""
	}
	return string(head)
}
