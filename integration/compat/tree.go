package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// A tree is one version of the source: the working tree or a release.
type tree struct {
	// dir is the root of the source.
	dir string
	// repo is the root of the working tree. Its tools.mod pins the tools, whichever version they examine.
	repo string
	// scratch is an absolute directory for temporary files. The caller removes it.
	scratch string
}

// build compiles the tree's main package and returns the path of the binary.
func (t *tree) build(ctx context.Context) (string, error) {
	binary := filepath.Join(t.scratch, "carillon")
	_, err := output(ctx, t.dir, "go", "build", "-buildvcs=false", "-o", binary, ".")
	return binary, err
}

// tool runs a pinned tool in dir. Like output, it returns the standard output even if the tool fails.
func (t *tree) tool(ctx context.Context, dir, name string, args ...string) ([]byte, error) {
	path, err := output(ctx, t.repo, "go", "tool", "-modfile=tools.mod", "-n", name)
	if err != nil {
		return nil, err
	}
	return output(ctx, dir, strings.TrimSpace(string(path)), args...)
}

// output runs a program in dir and returns its standard output. An error includes its standard error.
func output(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("%s %s: %w\n%s", filepath.Base(program), strings.Join(args, " "), err, &stderr)
	}
	return out, nil
}

// lines splits text into its lines and drops the empty ones.
func lines(text []byte) []string {
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
}
