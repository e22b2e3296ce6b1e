package integration

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var earlierRelease = regexp.MustCompile(`(?i)\b(first|second|last|previous|earlier|older)\s+releases?\b|\bolder\s+(version|node)s?\b`)

func TestOnlyTheUpgradePagesMentionEarlierReleases(t *testing.T) {
	t.Parallel()
	releases, err := os.ReadDir("compat/testdata") // one directory for each release, named after its commit
	if err != nil {
		t.Fatal(err)
	}
	check := func(page, text string) {
		mentions := earlierRelease.FindAllString(text, -1)
		for _, release := range releases {
			if strings.Contains(text, release.Name()) {
				mentions = append(mentions, release.Name())
			}
		}
		if len(mentions) > 0 {
			t.Errorf("%s mentions %q: describe the present there, and move the rest to upgrading.md", page, mentions)
		}
	}
	check("README.md", readDoc(t, "../README.md"))
	check("CHANGELOG.md", readDoc(t, "../CHANGELOG.md"))
	err = fs.WalkDir(os.DirFS(".."), "docs", func(page string, _ fs.DirEntry, err error) error {
		if path.Ext(page) == ".md" && page != "docs/operations/upgrading.md" && page != "docs/reference/compatibility.md" {
			check(page, readDoc(t, "../"+page))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
