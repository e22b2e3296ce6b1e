package fsm

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
)

// A leader raises its shard to BaseLevel before it serves, so no other part of the server has a reason to know a lower level.
func TestOnlyTheStateMachineKnowsTheReleasedLevels(t *testing.T) {
	module := os.DirFS("..")
	declared, err := os.ReadFile("bound/levels.go")
	if err != nil {
		t.Fatal(err)
	}
	released := `[1-` + strconv.Itoa(bound.BaseLevel) + `]\b`
	patterns := []string{`\b(Level|GetLevel\(\)) [<>]=? ` + released, `^\s*(const \w+Level +=|\w+Level +=|level:) ` + released}
	for _, match := range regexp.MustCompile(`const (\w+Level) = `+released).FindAllSubmatch(declared, -1) {
		if name := string(match[1]); name != "BaseLevel" {
			patterns = append(patterns, `\.`+name+`\b`)
		}
	}
	oldLevel := regexp.MustCompile(strings.Join(patterns, "|"))
	for dir := range strings.FieldsSeq("backup cli console control internal node proto rpc shard store integration/sim") {
		err := fs.WalkDir(module, dir, func(name string, _ fs.DirEntry, err error) error {
			if ext := path.Ext(name); err != nil || ext != ".go" && ext != ".proto" || strings.HasSuffix(name, ".pb.go") {
				return err
			}
			source, err := fs.ReadFile(module, name)
			for line := range strings.Lines(string(source)) {
				if strings.Contains(line, "evel") && oldLevel.MatchString(line) {
					t.Errorf("%s has %q, but every shard that serves has that level", name, strings.TrimSpace(line))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
