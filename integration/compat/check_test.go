package main

import (
	"bytes"
	"context"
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
	dir := t.TempDir()
	for name, content := range contents {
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

func TestCommandLineMayOnlyGrow(t *testing.T) {
	if testing.Short() {
		t.Skip("builds three programs")
	}
	t.Parallel()
	released := files{
		"go.mod": repoFile(t, "go.mod"),
		"go.sum": repoFile(t, "go.sum"),
		"main.go": `package main

import (
	"os"

	"github.com/urfave/cli/v2"
)

func main() {
	list := &cli.Command{Name: "list", Aliases: []string{"ls"}, HideHelpCommand: true}
	create := &cli.Command{Name: "create", Description: "Mentions a flag:\n--retired  is gone", HideHelpCommand: true, Flags: []cli.Flag{
		&cli.StringFlag{Name: "addr", EnvVars: []string{"ADDR", "SERVER"}, Category: "common:", Usage: "the server"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}},
		&cli.StringSliceFlag{Name: "label"},
		&cli.BoolFlag{Name: "force"},
		&cli.IntFlag{Name: "priority"},
	}}
	jobs := &cli.Command{Name: "jobs", Subcommands: []*cli.Command{list, create}}
	(&cli.App{Name: "carillon", Commands: []*cli.Command{jobs, {Name: "demo", HideHelpCommand: true}}}).Run(os.Args)
}
`,
	}
	expect := recordSurface(t, "cli.txt", released)
	expect(edited(t, released,
		`Name: "list", Aliases: []string{"ls"}`, `Name: "show", Aliases: []string{"list", "ls"}`,
		`Name: "priority"`, `Name: "urgency", Aliases: []string{"priority"}`,
		`"ADDR", "SERVER"`, `"URL", "SERVER", "ADDR"`,
		`"the server"`, "\"`ADDRESS` of the server\"",
		`--retired  is gone`, ``,
	))
	expect(edited(t, released,
		`"demo"`, `"tour"`,
		`, Aliases: []string{"ls"}`, ``,
		`"ADDR", "SERVER"`, `"ADDR"`,
		`, Aliases: []string{"o"}`, ``,
		`StringSliceFlag`, `StringFlag`,
		`BoolFlag`, `StringFlag`,
		`&cli.IntFlag{Name: "priority"},`, ``,
	), "demo:", "demo --help:", "demo -h:", "jobs ls:", "jobs ls --help:", "jobs ls -h:", "create --addr VALUE from $SERVER:", "create -o VALUE:",
		"create --label VALUE (repeatable):", "create --force:", "create --priority VALUE:")
}

func TestTypeScriptExportsMayOnlyGrow(t *testing.T) {
	t.Parallel()
	released := files{
		"typescript/package.json": `{"name": "client", "exports": {".": {"default": "./dist/src/index.js"}, "./node": {"default": "./dist/src/node.js"}}}`,
		"typescript/src/index.ts": "export {\n  Worker,\n  type Handler,\n  later as after,\n} from \"./worker.js\";\n",
		"typescript/src/node.ts":  "export * from \"./index.js\";\nexport * from \"./gen/job_pb.js\";\nexport async function work() {}\n",
	}
	expect := recordSurface(t, "typescript.txt", released)
	expect(edited(t, released, "later as after", "after, every", "export async function work() {}", `export { work } from "./work.js";`))
	expect(edited(t, released, "type Handler,", "", "export async", "async", `export * from "./gen/job_pb.js";`, ""),
		"client Handler:", "client/node Handler:", "client/node work:", "client/node * from ./gen/job_pb.js:")
}

func TestEveryReleaseIsChecked(t *testing.T) {
	names := []surface{listSurface("names", "names.txt", func(context.Context, *tree) ([]string, error) { return []string{"kept"}, nil })}
	testdata := newTree(t, files{"a/names.txt": "kept\nfirst\n", "b/names.txt": "kept\nsecond\n", "c/names.txt": "kept\n"}).dir
	var out bytes.Buffer
	err := checkReleases(t.Context(), &tree{}, names, testdata, &out)
	if err == nil || !strings.Contains(out.String(), "first: removed") || !strings.Contains(out.String(), "second: removed") {
		t.Errorf("the check returned %v:\n%s", err, &out)
	}
	if checkReleases(t.Context(), &tree{}, names, t.TempDir(), &out) == nil {
		t.Error("the check passed without any release")
	}
}
