package fsm

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"flag"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// A golden log was recorded by the release that introduced its level, and must have the same effect for ever. To release a level,
// run `go test ./fsm -run TestGoldenLogs -record`, and then raise releasedLevel and MaxLevel.

// releasedLevel is the highest level whose behaviour can no longer change.
const releasedLevel = 5

var record = flag.Bool("record", false, "record the golden logs of MaxLevel, unless it is released")

const goldenSuffix = ".json.gz"

func goldenPath(name string) string { return filepath.Join("testdata", "golden", name) }

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The log of level 1 is a sequence of entries, each preceded by its length. Its hash is that of the final rows.
func TestGoldenLogOfLevel1(t *testing.T) {
	f := newFollower()
	for b := readFile(t, goldenPath("level1.log")); len(b) > 0; {
		entry, n := protowire.ConsumeBytes(b)
		if n < 0 {
			t.Fatal(protowire.ParseError(n))
		}
		f.apply(f.prepare(logStep{Entry: entry}))
		b = b[n:]
	}
	if got, want := f.hash(), strings.TrimSpace(string(readFile(t, goldenPath("level1.hash")))); got != want {
		t.Fatalf("the rows have the hash %s, want %s", got, want)
	}
}

func TestGoldenLogs(t *testing.T) {
	if *record {
		recordGoldenLogs(t)
	}
	for level := uint32(2); level <= releasedLevel; level++ {
		paths, err := filepath.Glob(goldenPath(fmt.Sprintf("level%d-*%s", level, goldenSuffix)))
		if err != nil {
			t.Fatal(err)
		}
		used := coverage{}
		for _, path := range paths {
			want := string(readFile(t, strings.TrimSuffix(path, goldenSuffix)+".hash"))
			for got := range checkpoints(readSteps(t, path), level, used) {
				var ok bool
				if want, ok = strings.CutPrefix(want, got); !ok {
					t.Fatalf("%s: a released level has changed. The first checkpoint that differs is\n%swant\n%.*s", path, got, len(got), want)
				}
			}
			if want != "" {
				t.Errorf("%s ends before its last checkpoint", path)
			}
		}
		used.requireCommands(t, level)
	}
}

// checkpoints replays a log and yields a line of hashes for every 50 entries. It adds the commands at the level to used.
func checkpoints(steps []logStep, level uint32, used coverage) iter.Seq[string] {
	return func(yield func(string) bool) {
		f := newFollower()
		for i, step := range steps {
			e := f.prepare(step)
			for k, result := range f.apply(e) {
				if f.m.Meta().Level == level {
					used.add(e.Commands[k], &result)
				}
			}
			isCheckpoint := f.index%50 == 0 || i == len(steps)-1
			if isCheckpoint && !yield(fmt.Sprintf("entry %d writes %016x rows %s\n", f.index, f.chain.Sum64(), f.hash())) {
				return
			}
		}
	}
}

func readSteps(t *testing.T, path string) (steps []logStep) {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(readFile(t, path)))
	if err == nil {
		err = json.NewDecoder(r).Decode(&steps)
	}
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return steps
}
