package version

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// find returns the first group of each match of a pattern in a file of the repository. There must be at least one.
func find(t *testing.T, file, pattern string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(string(text), -1) {
		found = append(found, match[1])
	}
	if len(found) == 0 {
		t.Fatalf("nothing in %s matches %s", file, pattern)
	}
	return found
}

// releases returns the released versions, oldest first.
func releases(t *testing.T) []string {
	t.Helper()
	return find(t, "docs/reference/compatibility.md", "^\\| (\\d+\\.\\d+\\.\\d+) \\| `[0-9a-f]+` \\|")
}

func TestThePackagesHaveTheVersionOfTheSource(t *testing.T) {
	const npmPackage = `"name": "@carillon-scheduler/client",\s+"version": "(.*)"`
	for _, c := range []struct{ file, pattern, want string }{
		{"python/pyproject.toml", `^version = "(.*)"`, strings.Replace(Source, "-dev", ".dev0", 1)},
		{"typescript/package.json", npmPackage, Source},
		{"typescript/package-lock.json", npmPackage, Source},
		{"examples/node/package-lock.json", npmPackage, Source},
		{"deploy/helm/carillon/Chart.yaml", `^version: (.*)`, Source},
		{"deploy/helm/carillon/Chart.yaml", `^appVersion: "(.*)"`, Source},
		{"rpc/openapi/openapi.json", `"title": "Carillon",\s+"version": "(.*)"`, Source},
	} {
		for _, got := range find(t, c.file, c.pattern) {
			if got != c.want {
				t.Errorf("%s has the version %s, want %s: run packaging/set-version %s", c.file, got, c.want, Source)
			}
		}
	}
}

func TestTheVersionFollowsTheLastRelease(t *testing.T) {
	released := releases(t)
	last := released[len(released)-1]
	var major, minor, patch int
	_, err := fmt.Sscanf(last, "%d.%d.%d", &major, &minor, &patch)
	if err != nil {
		t.Fatal(err)
	}
	next := []string{
		fmt.Sprintf("%d.%d.%d", major, minor, patch+1), fmt.Sprintf("%d.%d.0", major, minor+1), fmt.Sprintf("%d.0.0", major+1),
	}
	if !slices.Contains(next, strings.TrimSuffix(Source, "-dev")) {
		t.Errorf("the version is %s, but the one after %s must be one of %v: run packaging/set-version", Source, last, next)
	}
}

func TestTheChangelogHasASectionForEachVersion(t *testing.T) {
	want := append(releases(t), strings.Replace(Source, "-dev", " (unreleased)", 1))
	slices.Reverse(want)
	got := find(t, "CHANGELOG.md", `^## (.*)`)
	if !slices.Equal(got, want) {
		t.Errorf("the changelog has the sections %q, want %q", got, want)
	}
}

func TestTheBuildScriptsUseTheVersionOfTheSource(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the script needs a POSIX shell")
	}
	out, err := exec.Command(filepath.Join(root, "packaging/version")).Output()
	if err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`^` + regexp.QuoteMeta(Source) + `(\+[0-9a-f]{12}(\.dirty)?)?\n$`)
	if !want.Match(out) {
		t.Errorf("packaging/version prints %q, which does not match %s", out, want)
	}
}
