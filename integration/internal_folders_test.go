package integration

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// folderTable maps each folder in internal/README.md to the other folders that it may import from.
type folderTable map[string][]string

func readFolders(t *testing.T) folderTable {
	page, err := os.ReadFile("../internal/README.md")
	if err != nil {
		t.Fatal(err)
	}
	table := folderTable{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| [^|]+\\. \\|(.*)\\|$").FindAllStringSubmatch(string(page), -1) {
		table[row[1]] = regexp.MustCompile(`\w+`).FindAllString(row[2], -1)
	}
	return table
}

// folderOf returns the folder of the top-level internal that has pkg, or "".
func folderOf(pkg string) string {
	rest, isInternal := strings.CutPrefix(pkg, "internal/")
	if !isInternal {
		return ""
	}
	folder, _, _ := strings.Cut(rest, "/")
	return folder
}

func (f folderTable) violations(g importGraph) (found []string) {
	for pkg, imports := range g {
		from := folderOf(pkg)
		allowed, isListed := f[from]
		if from != "" && !isListed {
			found = append(found, pkg+" is in no folder of internal/README.md")
			continue
		}
		for _, imp := range imports {
			to := folderOf(imp)
			if from != "" && to != "" && to != from && !slices.Contains(allowed, to) {
				found = append(found, fmt.Sprintf("%s imports %s, but internal/README.md does not let %s use %s", pkg, imp, from, to))
			}
		}
	}
	slices.Sort(found)
	return found
}

func TestInternalFolders(t *testing.T) {
	for _, violation := range readFolders(t).violations(readImports(t)) {
		t.Error(violation)
	}
}

func TestInternalFolderViolationsAreReported(t *testing.T) {
	table, actual := readFolders(t), readImports(t)
	for _, c := range []struct{ pkg, imp, want string }{
		{"internal/loose", "fmt", "internal/loose is in no folder"},
		{"internal/base/certs", "internal/api/access", "does not let base use api"},
		{"internal/api/jobid", "internal/testutil/testtier", "does not let api use testutil"},
	} {
		g := maps.Clone(actual)
		g[c.pkg] = append([]string{c.imp}, g[c.pkg]...)
		got := strings.Join(table.violations(g), "\n")
		if !strings.Contains(got, c.want) {
			t.Errorf("when %s imports %s, want %q among:\n%s", c.pkg, c.imp, c.want, got)
		}
	}
}
