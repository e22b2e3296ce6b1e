package manifest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestLimitsAtTheirEdges(t *testing.T) {
	const (
		yaml = "id: a\nschedule: {every: {interval: 1h}}\n" // 5 values, 6 indicators
		json = `{"id": "b", "schedule": {"every": {"interval": "1h"}}}`
	)
	aliased := func(id string) string { return "id: &i " + id + "\nqueue: *i\nschedule: {every: {interval: 1h}}\n" }
	payload := filepath.Join(t.TempDir(), "payload")
	if err := os.WriteFile(payload, make([]byte, 1000), 0o600); err != nil {
		t.Fatal(err)
	}
	withPayloads := yaml + "payloadFile: " + payload + "\n---\n" + aliased("b") + "payloadFile: " + payload
	for name, c := range map[string]struct {
		files []string
		set   func(l *limits, n int)
		edge  int // the smallest limit that admits the files
	}{
		"bytes of all files":     {[]string{yaml, json}, func(l *limits, n int) { l.bytes = int64(n) }, len(yaml + json)},
		"bytes of payload files": {[]string{withPayloads}, func(l *limits, n int) { l.bytes = int64(n) }, len(withPayloads) + 2000},
		"jobs":                   {[]string{yaml + "---\n", `{"jobs": [` + json + `]}`}, func(l *limits, n int) { l.jobs = n }, 3},
		"aliases":                {[]string{aliased("a"), aliased("b")}, func(l *limits, n int) { l.aliases = int64(n) }, 2 * (3 + valueCost)},
		"directory entries":      {[]string{yaml, json}, func(l *limits, n int) { l.entries = n }, 2},
		"values of YAML":         {[]string{yaml}, func(l *limits, n int) { l.unitValues = n }, 5},
		"values of JSON":         {[]string{json}, func(l *limits, n int) { l.unitValues = n }, 5},
		"bytes of a YAML document": {
			[]string{yaml + "payloadText: " + strings.Repeat("x", readSize)}, func(l *limits, n int) { l.unitBytes = int64(n) }, len(yaml) + 13,
		},
		"bytes of a JSON value": {
			[]string{strings.Repeat(" ", readSize) + json}, func(l *limits, n int) { l.unitBytes = int64(n) }, len(json),
		},
		"indicators": {
			[]string{yaml + "payloadText: x" + strings.Repeat(",", readSize)}, func(l *limits, n int) { l.unitIndicators = n }, 7,
		},
	} {
		dir := writeFiles(t, c.files...)
		l := defaultLimits
		c.set(&l, c.edge)
		if _, err := read(t.Context(), []string{dir}, Options{}, l); err != nil {
			t.Errorf("%s at the limit: %v", name, err)
		}
		c.set(&l, c.edge-1)
		if _, err := read(t.Context(), []string{dir}, Options{}, l); err == nil || !strings.Contains(err.Error(), fmt.Sprint("more than ", c.edge-1)) {
			t.Errorf("%s beyond the limit: %v", name, err)
		}
	}
}

func TestAFileThatIsTooLongIsRefusedBeforeItIsRead(t *testing.T) {
	file := filepath.Join(writeFiles(t, ""), "000.yaml")
	if err := os.Truncate(file, 1<<30+1); err != nil {
		t.Fatal(err)
	}
	if _, err := readJobs([]string{file}, nil, "default"); err == nil || !strings.Contains(err.Error(), "more than 1073741824 bytes in all") {
		t.Errorf("got %v", err)
	}
}

func TestReadingStopsAtTooManyFaults(t *testing.T) {
	_, err := readJobs([]string{Stdin}, strings.NewReader(strings.Repeat("---\nno job\n", maxFaults+100)), "default")
	if faults, _ := err.(Faults); len(faults) != maxFaults {
		t.Errorf("%d faults", len(faults))
	}
}

// exports returns an export of n jobs in both forms.
func exports(t *testing.T, n int) map[string]string {
	files := map[string]string{}
	var b strings.Builder
	for form, w := range writers(t, &b) {
		b.Reset()
		err := w.Begin()
		for i := 0; i < n && err == nil; i++ {
			err = w.Write(Job{Spec: &carillonv1.JobSpec{Id: fmt.Sprint("j", i), Schedule: at(), Payload: []byte(exportEnd + "\n\n")}})
		}
		if err != nil || w.Close() != nil {
			t.Fatal(err)
		}
		files[form] = b.String()
	}
	return files
}

func TestAnExportMayBeLongerThanADocument(t *testing.T) {
	l := defaultLimits
	l.unitBytes, l.unitValues, l.unitIndicators = 500, 20, 50
	for form, file := range exports(t, 2000) {
		jobs, err := read(t.Context(), []string{Stdin}, Options{Stdin: strings.NewReader(file)}, l)
		if err != nil || len(jobs) != 2000 || string(jobs[1999].Spec.GetPayload()) != exportEnd+"\n\n" {
			t.Errorf("%s: %d jobs, %v", form, len(jobs), err)
		}
	}
}

func TestAnExportThatIsCutAnywhereIsRefused(t *testing.T) {
	for form, file := range exports(t, 2) {
		whole := len(strings.TrimSpace(file))
		for n := 1; n <= len(file); n++ {
			if jobs, err := readJobs([]string{Stdin}, strings.NewReader(file[:n]), "default"); (err == nil) != (n >= whole) {
				t.Fatalf("%s: %d jobs and %v from\n%s", form, len(jobs), err, file[:n])
			}
		}
	}
	for form, file := range exports(t, 0) {
		if jobs, err := readJobs([]string{Stdin}, strings.NewReader(file), "default"); err != nil || len(jobs) != 0 {
			t.Errorf("%s without jobs: %v", form, err)
		}
	}
}

func TestACutExportIsRecognizedAfterItWasSavedOrJoined(t *testing.T) {
	whole := exports(t, 2)["yaml"]
	for name, save := range map[string]func(string) string{
		"CRLF and BOM": func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"joined":       func(s string) string { return s + "---\n" + strings.ReplaceAll(whole, "id: j", "id: k") },
		"UTF-16": func(s string) string {
			var b []byte
			for _, unit := range utf16.Encode([]rune("\ufeff" + s)) {
				b = append(b, byte(unit), byte(unit>>8))
			}
			return string(b)
		},
	} {
		if _, err := readJobs([]string{Stdin}, strings.NewReader(save(whole)), "default"); err != nil {
			t.Errorf("%s, whole: %v", name, err)
		}
		cut := whole[:strings.Index(whole, "---")]
		if got := show(t, Stdin, save(cut), false); !strings.HasPrefix(got, "-:1: is an incomplete export") {
			t.Errorf("%s, cut: %s", name, got)
		}
	}
}

func TestAWideYAMLCollectionIsRefusedButALongListOfJobsIsNot(t *testing.T) {
	// Punctuation in a string counts like any other, and is cheap to parse.
	text := "'" + strings.Repeat(",", 600_000) + "'"
	for format, refused := range map[string]bool{
		"- id: a\n  payloadText: %s\n- id: b\n  payloadText: %s\n": false,
		"- {id: a, payloadText: %s}\n- {id: b, payloadText: %s}\n": false,
		"id: a\npayloadJson: [[%s], [%s]]\n":                       true,
		"id: a\npayloadJson:\n- %s\n- %s\n":                        true,
	} {
		_, err := readJobs([]string{Stdin}, strings.NewReader(fmt.Sprintf(format, text, text)), "default")
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "more than 1100000 punctuation") {
			t.Errorf("%q: %v", format, err)
		}
	}
}
