package manifest

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// writeFiles writes each body to a file of its own, and returns the directory.
func writeFiles(t *testing.T, bodies ...string) string {
	t.Helper()
	dir := t.TempDir()
	for i, body := range bodies {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d.yaml", i)), []byte(body), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// nestedAliases is a job whose payload has 9^levels copies of leaf, and more.
func nestedAliases(id int, leaf string, levels int) string {
	text := fmt.Sprintf("---\nid: j%d\nschedule: {at: 2030-01-01T00:00:00Z}\npayloadJson:\n  a0: &a0 %s\n", id, leaf)
	for i := 1; i <= levels; i++ {
		text += fmt.Sprintf("  a%d: &a%d [%s]\n", i, i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 9))
	}
	return text
}

func TestAliasBombsAreRefusedWithoutBeingExpanded(t *testing.T) {
	var documents []string
	for i := range 15 {
		documents = append(documents, nestedAliases(i, "x", 6))
	}
	for name, files := range map[string][]string{
		"long text":      {nestedAliases(0, strings.Repeat("x", 500), 6)},
		"many documents": {strings.Join(documents, "")},
		"many files":     documents,
	} {
		dir := writeFiles(t, files...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := readJobs([]string{dir}, nil, "default")
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), "YAML aliases expand to more than 268435456 bytes") {
			t.Errorf("%s: %v", name, err)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 16<<20 {
			t.Errorf("%s: %d bytes were allocated", name, used)
		}
	}
}

func writers(t *testing.T, w io.Writer) map[string]*Writer {
	yaml, err := NewYAML(w)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]*Writer{"yaml": yaml, "json": NewJSON(w)}
}

func TestWritersKeepNothingOfAJob(t *testing.T) {
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for form, w := range writers(t, io.Discard) {
		before := live()
		for i := range 3000 {
			if err := w.Write(Job{Spec: &carillonv1.JobSpec{Id: fmt.Sprint("j", i), Schedule: at()}}); err != nil {
				t.Fatal(err)
			}
		}
		if grown := live() - before; grown > 256<<10 {
			t.Errorf("%s: the heap has grown by %d bytes", form, grown)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPayloadsThatAreTooDeepForAFileComeBackAsText(t *testing.T) {
	for depth := maxDepth - 5; depth <= maxDepth+2; depth++ {
		comesBack(t, Job{Spec: &carillonv1.JobSpec{
			Id: "a", Tenant: "t", Schedule: at(), ContentType: "application/json",
			Payload: []byte(strings.Repeat("[", depth) + "1" + strings.Repeat("]", depth)),
		}})
	}
}

func TestAnEmptyTenantOrQueueInAFileIsRefused(t *testing.T) {
	for _, field := range []string{"tenant", "queue"} {
		got := show(t, Stdin, "id: a\nschedule: {every: {interval: 1h}}\n"+field+": \"\"\n", false)
		if got != "-:3: "+field+" is empty; give it a value, or leave it out\n" {
			t.Error(got)
		}
	}
}
