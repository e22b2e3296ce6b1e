package archive

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/carillon-scheduler/carillon/shard"
)

const sample = `{
  "format": 1, "location": "/mnt/archive", "archive": "a", "history": "h", "time": "2027-01-10T09:00:00.123Z",
  "nodes": [{"name": "n1", "shards": [1, 3]}, {"name": "n2", "shards": [2]}]
}
`

func read(t *testing.T, text string) (RestorePlan, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "plan.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadRestorePlan(path)
}

func mustRead(t *testing.T, text string) RestorePlan {
	t.Helper()
	p, err := read(t, text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestShardsAreAssignedBySize(t *testing.T) {
	m, err := shard.EvenMap(1, 1, 2, 3).Apply(shard.Split{Parent: 1, Heir: 4, Other: 5, Pivot: 500, Version: 2})
	if err != nil {
		t.Fatal(err)
	}
	base := func(size int64) *Base { return &Base{File: File{Size: size}} }
	p := Plan{Map: m, Steps: []Step{
		{Shard: 1, Base: base(80)}, {Shard: 2, Base: base(10)}, {Shard: 3, Base: base(100)}, {Shard: 4}, {Shard: 5},
	}}
	if got, want := AssignShards(p, []string{"a", "b"}), []PlanNode{{"a", []uint32{3}, 100}, {"b", []uint32{2, 4, 5}, 90}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the assignment is %v, want %v", got, want)
	}
	if got := (RestorePlan{Nodes: AssignShards(p, []string{"a", "b", "c", "d", "e"})}); len(got.Holders()) != 4 || got.CheckMap(m) != nil {
		t.Errorf("four shards on five nodes: %v", got.Nodes)
	}
}

func TestNodeNamesAreChecked(t *testing.T) {
	longest := strings.Repeat("x", 64)
	if names, err := ParseNodeNames("a, " + longest); err != nil || !reflect.DeepEqual(names, []string{"a", longest}) {
		t.Errorf("the names are %q, %v", names, err)
	}
	for _, text := range []string{"a", "a,a", "a,", "a=host:7070,b=host:7071", "a,x" + longest} {
		if _, err := ParseNodeNames(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestThePlanIDCoversOnlyWhatNodesMustAgreeOn(t *testing.T) {
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(sample)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	id := mustRead(t, sample).ID()
	edit := func(old, new string) string { return strings.ReplaceAll(sample, old, new) }
	for _, same := range []string{
		"\ufeff" + sample, string(wide), edit("\n", "\r\n"), edit("/mnt", "/srv"), edit("1, 3", "3, 1"), edit("09:00:00.123Z", "10:00:00.123+01:00"),
	} {
		if mustRead(t, same).ID() != id {
			t.Errorf("this plan counts as another: %q", same)
		}
	}
	for _, other := range []string{edit(`"a"`, `"b"`), edit(`"h"`, `"i"`), edit(".123", ".124"), edit("n2", "n3"), edit("[2]", "[2, 4]")} {
		if mustRead(t, other).ID() == id {
			t.Errorf("this plan counts as the same: %s", other)
		}
	}
}

func TestABadPlanIsRefusedWithItsCause(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{sample, "", "it is empty"},
		{"\n}", "", "truncated"},
		{sample, sample + sample, "line 4: text follows"},
		{"[2]", "[2,]", "line 3: invalid character"},
		{"[2]", `["2"]`, "cannot be a JSON string"},
		{`"format": 1,`, "", `"format" is missing`},
		{`"format": 1,`, `"future": 1, "format": 2,`, "format 2"},
		{`"time"`, `"at"`, `unknown field "at"`},
		{`"history": "h",`, "", `"history" is missing`},
		{"10T09", "10 09", "not an RFC 3339 time"},
		{"n2", "n1", "listed twice"},
		{"n2", "n 2", "not a node name"},
		{"[2]", "[2, 3]", "shard 3 is assigned twice"},
		{"[1, 3]", "[]", "needs at least one shard"},
		{"[1, 3]", "[1]", "shard 3 to no node"},
		{"[2]", "[2, 4]", "no such shard"},
		{"\n}", strings.Repeat(" ", maxBytes) + "}", "plan.json"},
	} {
		p, err := read(t, strings.Replace(sample, c.old, c.new, 1))
		if err == nil {
			err = p.CheckMap(shard.EvenMap(1, 1, 2, 3))
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("the error is %v, want %q", err, c.want)
		}
	}
}

func TestWritingAPlanNeverReplacesAFile(t *testing.T) {
	p, path := mustRead(t, sample), filepath.Join(t.TempDir(), "plan.json")
	if err := p.Write(path); err != nil {
		t.Fatal(err)
	}
	if err := (RestorePlan{}).Write(path); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the second write returned %v", err)
	}
	if got, err := ReadRestorePlan(path); err != nil || !reflect.DeepEqual(got, p) {
		t.Errorf("read %+v, %v; want %+v", got, err, p)
	}
}

func TestAPlanThatIsNotUTF8IsRefused(t *testing.T) {
	p, err := read(t, strings.Replace(sample, "/mnt", "/caf\xe9", 1))
	if err == nil || !strings.Contains(err.Error(), "line 2 is not valid UTF-8") {
		t.Errorf("location %q, %v", p.Location, err)
	}
}
