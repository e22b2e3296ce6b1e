package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// An outcome is the result of a step's command.
type outcome struct {
	err    error
	output string
	// cpu includes the child processes that the command waited for.
	elapsed, cpu time.Duration
}

// execute runs a shell command and collects its output, so that the output of concurrent steps is not mixed.
func execute(ctx context.Context, command string) outcome {
	// Unlike a pipe, a file does not make us wait for a process that a test has left behind.
	log, err := os.CreateTemp("", "carillon-ci-")
	if err != nil {
		return outcome{err: err}
	}
	defer os.Remove(log.Name())
	defer log.Close()

	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stdout = log
	cmd.Stderr = log
	cancelWithChildren(cmd)
	began := time.Now()
	result := outcome{err: cmd.Run()}
	result.elapsed = time.Since(began)
	if state := cmd.ProcessState; state != nil {
		result.cpu = state.UserTime() + state.SystemTime()
	}
	text, err := os.ReadFile(log.Name())
	if result.err == nil {
		result.err = err
	}
	result.output = string(text)
	return result
}

// output runs a program in dir and returns its standard output.
func output(ctx context.Context, dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
