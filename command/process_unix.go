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

// terminateGroup asks the program and all of its group to end, also what is stopped.
func terminateGroup(cmd *exec.Cmd) {
	signalGroup(cmd, syscall.SIGTERM)
	signalGroup(cmd, syscall.SIGCONT)
}

// killGroup ends the program and all of its group.
func killGroup(cmd *exec.Cmd) {
	signalGroup(cmd, syscall.SIGKILL)
	_ = cmd.Process.Kill() // it may have joined another group, or have ended
}

// signalGroup fails only when there is nobody left to signal.
func signalGroup(cmd *exec.Cmd, s syscall.Signal) { _ = syscall.Kill(-cmd.Process.Pid, s) }

// checkScript says why the kernel would not run a file of text: it names no interpreter, or one that is not there. What cannot be read may
// be run all the same.
func checkScript(path string) error {
	head := headOf(path)
	line, _, _ := strings.Cut(head, "\n")
	rest, named := strings.CutPrefix(line, "#!")
	words := strings.FieldsFunc(rest, func(r rune) bool { return r == ' ' || r == '\t' })
	switch {
	case head == "" || strings.Contains(head, "\x00"):
		return nil
	case !named || len(words) == 0:
		return errors.New("it is text, and its first line is not like #!/bin/sh")
	case strings.HasSuffix(words[0], "\r"), len(words) == 2 && filepath.Base(words[0]) == "env" && strings.HasSuffix(line, "\r"):
		return errors.New("its lines end with CR LF: change that to LF")
	}
	if _, err := os.Stat(words[0]); err != nil {
		return fmt.Errorf("its interpreter: %w", err)
	}
	return nil
}

// headOf is as much of a file as a kernel looks at for its first line; empty if it cannot be read.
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
