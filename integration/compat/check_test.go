package main

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// These tests record a baseline of a small source tree, change the tree, and compare.

type files = map[string]string

// newTree writes a source tree that is examined with this repository's tools.
func newTree(t *testing.T, contents files) *tree {
	t.Helper()
	dir, all := t.TempDir(), files{"CHANGELOG.md": "# Changelog\n"}
	maps.Copy(all, contents)
	for name, content := range all {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return &tree{dir: dir, repo: "../..", scratch: t.TempDir()}
}

// edited returns contents with pairs of old and new text replaced. Each old text must occur.
func edited(t *testing.T, contents files, pairs ...string) files {
	t.Helper()
	contents = maps.Clone(contents)
	for pair := range slices.Chunk(pairs, 2) {
		found := false
		for name, content := range contents {
			found = found || strings.Contains(content, pair[0])
			contents[name] = strings.ReplaceAll(content, pair[0], pair[1])
		}
		if !found {
			t.Fatalf("no file contains %q", pair[0])
		}
	}
	return contents
}

func repoFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// surfaceOf returns the surface whose baseline is named file.
func surfaceOf(file string) surface {
	return surfaces[slices.IndexFunc(surfaces, func(s surface) bool { return s.file == file })]
}

// recordSurface records the surface whose baseline is named file. It returns a function that checks a later version of the
// tree and expects one reported change for each of want, and no other.
func recordSurface(t *testing.T, file string, released files) func(current files, want ...string) {
	t.Helper()
	s := surfaceOf(file)
	baselines := t.TempDir()
	if err := s.record(t.Context(), newTree(t, released), filepath.Join(baselines, file)); err != nil {
		t.Fatal(err)
	}
	return func(current files, want ...string) {
		t.Helper()
		var out bytes.Buffer
		err := check(t.Context(), newTree(t, current), []surface{s}, baselines, &out)
		if (err != nil) != (len(want) > 0) || len(lines(out.Bytes())) != 1+len(want) {
			t.Errorf("check returned %v, want %d changes:\n%s", err, len(want), &out)
		}
		for _, change := range want {
			if !strings.Contains(out.String(), change) {
				t.Errorf("%q is not reported:\n%s", change, &out)
			}
		}
	}
}

// announcing returns contents with a changelog whose sections for the next and the last release have the given texts.
func announcing(contents files, next, last string) files {
	contents = maps.Clone(contents)
	contents["CHANGELOG.md"] = "# Changelog\n\n## 2.0.0 (unreleased)\n" + next + "\n\n## 1.0.0\n" + last + "\n"
	return contents
}

func TestADocumentedNameIsRemovedOnlyWithAnUpgradeStep(t *testing.T) {
	t.Parallel()
	released := files{
		"README.md": "Set `max_tries`, or `MaxTries` in Go. Prose_words are no code.", "python/README.md": "", "typescript/README.md": "",
		"docs/guides/a.md":    "```ts\nwork({ maxTries: 2 })\n```",
		"client/job.go":       "type Job struct{ MaxTries, Undocumented int }",
		"notify/notify.go":    "",
		"python/src/job.py":   "max_tries = Prose_words",
		"typescript/src/a.ts": "const maxTries = 1",
	}
	expect := recordSurface(t, "names.txt", released)
	expect(edited(t, released, ", Undocumented", "", " = Prose_words", " = 1"))
	removed := edited(t, released, "MaxTries", "Tries", "max_tries", "tries", "maxTries", "tries")
	expect(removed, "go MaxTries:", "py max_tries:", "ts maxTries:")
	expect(announcing(removed, "Replace `Job.MaxTries`, and max_tries too.", "Added `maxTries`."), "py max_tries:", "ts maxTries:")
}

func TestOnlyCommandsForTheLocalServerAreShellExamples(t *testing.T) {
	for block, want := range map[string]bool{
		"carillon jobs list   # all\n./carillon queues create a \\\n  --concurrency 2\n": true,
		"curl -s localhost:7070/v1/jobs -d '{}'\n":                                       true,
		"carillon jobs list\nsudo apt install carillon\n":                                false,
		"carillon serve\n":                                  false,
		"carillon jobs list --addr 10.0.0.1:7070\n":         false,
		"curl example.com/localhost:7070/\n":                false,
		"carillon jobs list | xargs carillon jobs delete\n": false,
	} {
		if got := isSelfContained(block); got != want {
			t.Errorf("isSelfContained(%q) is %t", block, got)
		}
	}
}
