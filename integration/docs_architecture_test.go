package integration

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// codeReference matches a path in the repository, and the name before it in "`Name` in `path`".
var codeReference = regexp.MustCompile("(?:`(\\w+)` in )?`([a-z]+(?:/[\\w.-]+)+)`")

func TestTheArchitecturePageNamesCodeThatExists(t *testing.T) {
	t.Parallel()
	page := readDoc(t, "../docs/internals/architecture.md")
	for _, heading := range []string{"Three requests", "Where to change what"} {
		_, section, _ := strings.Cut(page, "\n## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		references := codeReference.FindAllStringSubmatch(section, -1)
		if len(references) == 0 {
			t.Errorf("the section %q names no code", heading)
		}
		for _, reference := range references {
			name, path := reference[1], reference[2]
			info, err := os.Stat("../" + path)
			if err != nil {
				t.Errorf("%s: %v", heading, err)
				continue
			}
			if name == "" || info.IsDir() {
				continue
			}
			declaration := regexp.MustCompile(`(?m)^(func( \(.*?\))?|type|const|class) ` + name + `\b`)
			if !declaration.MatchString(readDoc(t, "../"+path)) {
				t.Errorf("%s: %s does not declare %s", heading, path, name)
			}
		}
	}
}
