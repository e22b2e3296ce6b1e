package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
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
	// binary is the absolute path of the tree's binary, once it is built.
	binary string
}

// glob returns the paths within the tree that match the patterns. Each pattern must match something.
func (t *tree) glob(patterns ...string) (names []string, err error) {
	for _, pattern := range patterns {
		matches, err := fs.Glob(os.DirFS(t.dir), pattern)
		if len(matches) == 0 {
			return nil, errors.Join(fmt.Errorf("%s has no file %s", t.dir, pattern), err)
		}
		names = append(names, matches...)
	}
	return names, nil
}

// build compiles the tree's main package, unless that has been done, and returns the path of the binary.
func (t *tree) build(ctx context.Context) (_ string, err error) {
	if t.binary == "" {
		t.binary = filepath.Join(t.scratch, "carillon")
		_, err = output(ctx, t.dir, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", t.binary, ".")
	}
	return t.binary, err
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
