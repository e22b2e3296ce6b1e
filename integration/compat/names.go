package main

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// markdownCode matches a code block or a code span.
	markdownCode = regexp.MustCompile("(?s)```.*?```|`[^`]+`")
	// identifier matches the names in source code that are not plain lower-case words.
	identifier = regexp.MustCompile(`\b[a-z0-9]*[A-Z_]\w*`)
	// mentionedName matches a flag, a route or a word.
	mentionedName = regexp.MustCompile(`--?\w[\w-]*|/v1/[^\s?]+|\w[\w-]*`)
)

// sdkSources lists the directories of each SDK. The Go SDK's include the other packages that the manual shows.
var sdkSources = map[string][]string{"go": {"client", "notify"}, "py": {"python/src"}, "ts": {"typescript/src"}}

// userPages are the pages that show how to use the SDKs.
var userPages = []string{"README.md", "python/README.md", "typescript/README.md", "docs/guides/*.md"}

// coincidences are words that 0.5.0's guides show and that an SDK's source had for an unrelated purpose. Empty the list when the next
// release is recorded.
var coincidences = []string{
	"go CompleteExecution", "go HeartbeatExecution", "go attempt_timeout", // names of the API, which the check of the schemas covers
	"py ListJobs", "ts getJob", // likewise
	"go Table",                // SQLAlchemy's class
	"go Timestamp", "ts Host", // HTTP headers
	"ts Name", // a field in the Go SDK
}

// listCurrentNames is listSourceNames with the coincidences, whose absence breaks no program.
func listCurrentNames(ctx context.Context, t *tree) ([]item, error) {
	items, err := listSourceNames(ctx, t)
	for _, text := range coincidences {
		items = append(items, item{text: text})
	}
	return items, err
}

// announcedNames returns the names that the changelog's section for the next release has in backticks.
func announcedNames(t *tree) (map[string]bool, error) {
	text, err := os.ReadFile(filepath.Join(t.dir, "CHANGELOG.md"))
	if err != nil {
		return nil, err
	}
	_, section, _ := strings.Cut(string(text), "\n## ")
	section, _, _ = strings.Cut(section, "\n## ")
	names := map[string]bool{}
	for _, code := range markdownCode.FindAllString(section, -1) {
		for _, name := range mentionedName.FindAllString(strings.Trim(code, "`"), -1) {
			names[name] = true
		}
	}
	return names, nil
}

// listSourceNames lists the identifiers in the source of each SDK, as in "py max_attempts".
func listSourceNames(_ context.Context, t *tree) (items []item, err error) {
	files := os.DirFS(t.dir)
	for language, dirs := range sdkSources {
		visit := func(name string, _ fs.DirEntry, err error) error {
			if err != nil || path.Ext(name) != "."+language || strings.HasSuffix(name, "_test.go") || strings.Contains(name, "/gen/") {
				return err
			}
			text, err := fs.ReadFile(files, name)
			for _, word := range identifier.FindAllString(string(text), -1) {
				items = append(items, item{language + " " + word, word})
			}
			return err
		}
		for _, dir := range dirs {
			if err := fs.WalkDir(files, dir, visit); err != nil {
				return nil, err
			}
		}
	}
	return items, nil
}

// listDocumentedNames lists those of listSourceNames that the code in the users' pages shows. This catches the removal of an option or
// a function that no complete example uses.
func listDocumentedNames(ctx context.Context, t *tree) ([]item, error) {
	pages, err := t.glob(userPages...)
	if err != nil {
		return nil, err
	}
	shown := map[string]bool{}
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join(t.dir, page))
		if err != nil {
			return nil, err
		}
		for _, word := range identifier.FindAllString(strings.Join(markdownCode.FindAllString(string(text), -1), " "), -1) {
			shown[word] = true
		}
	}
	items, err := listSourceNames(ctx, t)
	return slices.DeleteFunc(items, func(i item) bool { return !shown[i.name] }), err
}
