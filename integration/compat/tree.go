package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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
	// prebuilt is the absolute path of the tree's binary, if make has built it already.
	prebuilt string
	// releases are the directories of all the releases that the tree is compared with.
	releases []string
	// cache holds the results of cached.
	cache map[string][]string
}

// cached calls compute once for each key, so that a tree is examined once however many releases it is compared with.
func (t *tree) cached(key string, compute func() ([]string, error)) ([]string, error) {
	if result, ok := t.cache[key]; ok {
		return result, nil
	}
	result, err := compute()
	if err != nil {
		return nil, err
	}
	if t.cache == nil {
		t.cache = map[string][]string{}
	}
	t.cache[key] = result
	return result, nil
}

// compareAtOnce returns the changes against one baseline. It calls compare once, with the named files of all releases, because that
// starts a program which takes long to load the tree. compare returns lines of the form "BASELINE<tab>CHANGE".
func (t *tree) compareAtOnce(baseline string, names []string, compare func(baselines []string) ([]byte, error)) ([]string, error) {
	if _, err := os.Stat(baseline); err != nil {
		return nil, err
	}
	baselines := []string{baseline}
	for _, dir := range t.releases {
		for _, name := range names {
			path := filepath.Join(dir, name)
			if _, err := os.Stat(path); err == nil && path != baseline {
				baselines = append(baselines, path)
			}
		}
	}
	slices.Sort(baselines)
	all, err := t.cached("compare "+strings.Join(baselines, " "), func() ([]string, error) {
		out, err := compare(baselines)
		return lines(out), err
	})
	var changes []string
	for _, line := range all {
		if change, ok := strings.CutPrefix(line, baseline+"\t"); ok {
			changes = append(changes, change)
		}
	}
	return changes, err
}

// build compiles the tree's main package and returns the path of the binary.
func (t *tree) build(ctx context.Context) (string, error) {
	if t.prebuilt != "" {
		return t.prebuilt, nil
	}
	binary := filepath.Join(t.scratch, "carillon")
	_, err := output(ctx, t.dir, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", binary, ".")
	return binary, err
}

// tool runs a pinned tool in dir. Like output, it returns the standard output even if the tool fails.
func (t *tree) tool(ctx context.Context, dir, name string, args ...string) ([]byte, error) {
	path, err := t.cached("tool "+name, func() ([]string, error) {
		out, err := output(ctx, t.repo, "go", "tool", "-modfile=tools.mod", "-n", name)
		return []string{strings.TrimSpace(string(out))}, err
	})
	if err != nil {
		return nil, err
	}
	return output(ctx, dir, path[0], args...)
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
