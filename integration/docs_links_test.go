package integration

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	markdownCodeBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	markdownCodeSpan  = regexp.MustCompile("`[^`\n]*`")
	markdownLink      = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading   = regexp.MustCompile(`(?m)^#{1,6} +(.+)$`)
	notInAnchor       = regexp.MustCompile(`[^\pL\pN _-]`)
)

func TestMarkdownLinksResolve(t *testing.T) {
	t.Parallel()
	for _, link := range brokenLinks(t, os.DirFS("..")) {
		t.Errorf("broken link in %s", link)
	}
}

func TestBrokenMarkdownLinksAreFound(t *testing.T) {
	t.Parallel()
	files := fstest.MapFS{
		"README.md": {Data: []byte("[ok](docs/a.md#why-not-run) [ok](docs/a.md#twice-1) [ok](docs/) [ok](https://example.com/x)\n" +
			"`[code](span.md)` [file](gone.md) [anchor](docs/a.md#comment)\n")},
		"docs/a.md": {Data: []byte("# Why not `run`?\n## Twice\n## Twice\n```sh\n# comment [code](block.md)\n```\n" +
			"[ok](../README.md) [ok](#twice) [anchor](#gone)\n")},
	}
	want := []string{"README.md: gone.md", "README.md: docs/a.md#comment", "docs/a.md: #gone"}
	if got := brokenLinks(t, files); !slices.Equal(got, want) {
		t.Errorf("broken links = %q, want %q", got, want)
	}
}

// brokenLinks returns the relative links in the Markdown files of root whose file or heading does not exist, each as
// "page: target". It skips hidden directories and installed npm packages.
func brokenLinks(t *testing.T, root fs.FS) (broken []string) {
	t.Helper()
	err := fs.WalkDir(root, ".", func(page string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && page != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules"):
			return fs.SkipDir
		case entry.IsDir() || path.Ext(page) != ".md":
			return nil
		}
		body, err := fs.ReadFile(root, page)
		if err != nil {
			return err
		}
		prose := markdownCodeSpan.ReplaceAll(markdownCodeBlock.ReplaceAll(body, nil), nil)
		for _, link := range markdownLink.FindAllStringSubmatch(string(prose), -1) {
			if target := link[1]; !strings.Contains(target, "://") && !linkResolves(root, page, target) {
				broken = append(broken, page+": "+target)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return broken
}

// linkResolves reports whether target, a link on page, names an existing file and, if it has an anchor, a heading of that file.
func linkResolves(root fs.FS, page, target string) bool {
	file, anchor, hasAnchor := strings.Cut(target, "#")
	if file != "" {
		page = path.Join(path.Dir(page), file)
	}
	if !hasAnchor {
		_, err := fs.Stat(root, page)
		return err == nil
	}
	body, err := fs.ReadFile(root, page)
	return err == nil && slices.Contains(headingAnchors(string(body)), anchor)
}

// headingAnchors returns the anchors that GitHub generates for the headings of a page. Repeated headings get a numeric suffix.
func headingAnchors(body string) (anchors []string) {
	seen := map[string]int{}
	for _, heading := range markdownHeading.FindAllStringSubmatch(markdownCodeBlock.ReplaceAllString(body, ""), -1) {
		text := strings.ToLower(markdownLink.ReplaceAllString(heading[1], ""))
		base := strings.ReplaceAll(notInAnchor.ReplaceAllString(text, ""), " ", "-")
		anchor := base
		if n := seen[base]; n > 0 {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		seen[base]++
		anchors = append(anchors, anchor)
	}
	return anchors
}
