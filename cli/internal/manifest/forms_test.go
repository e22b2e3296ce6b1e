package manifest

import (
	"errors"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestMergeKeysAreMerged(t *testing.T) {
	jobs, err := readJobs([]string{Stdin}, strings.NewReader(`
x-defaults: &defaults {queue: mail, priority: 1}
jobs:
  - id: a
    payloadJson: &common {db: main, dryRun: true}
  - <<: *defaults
    id: b
    priority: 2
    payloadJson:
      <<: [*common, {db: other, limit: 5}]
      dryRun: false
      table: {"<<": {kept: true}}
`), "default")
	if err != nil {
		t.Fatal(err)
	}
	const want = `{"db":"main","limit":5,"dryRun":false,"table":{"<<":{"kept":true}}}`
	spec := jobs[1].Spec
	if string(spec.GetPayload()) != want || spec.GetQueue() != "mail" || spec.GetPriority() != 2 || spec.GetContentType() != "" {
		t.Errorf("the job is %v", spec)
	}
	spec.ContentType = "application/json"
	comesBack(t, Job{Spec: spec})
}

func TestMergedEntriesCountAsValues(t *testing.T) {
	// There are 12 values, and 3 entries are merged.
	const file = "id: a\npayloadJson:\n- &m {a: 1, b: 2, c: 3}\n- <<: *m\n  d: 4\n  e: 5\n  f: 6\n"
	for values, ok := range map[int]bool{15: true, 14: false} {
		l := defaultLimits
		l.unitValues = values
		if _, err := read(t.Context(), []string{Stdin}, Options{Stdin: strings.NewReader(file)}, l); (err == nil) != ok {
			t.Errorf("with a limit of %d: %v", values, err)
		}
	}
}

func TestCreationFieldsAreRefusedByReadAndNeverWritten(t *testing.T) {
	for _, field := range []string{"uniqueKey: k", "debounceKey: k", "debounceMaxWait: 5m", "supersedeRetries: true", "tagId: true"} {
		if got := show(t, Stdin, "id: a\n"+field, false); !strings.Contains(got, "cannot be applied") {
			t.Errorf("%s: %s", field, got)
		}
	}
	spec := &carillonv1.JobSpec{Id: "a", UniqueKey: "k", DebounceKey: "k", TagId: true, PayloadJson: new("[1]")}
	if got := write(t, Job{Spec: spec})["yaml"]; strings.Join(strings.Fields(got), " ") != "id: a payloadJson: - 1" {
		t.Errorf("the file is %s", got)
	}
}

func TestScanDeliversJobsBeforeTheFileEnds(t *testing.T) {
	enough := errors.New("enough")
	for start, job := range map[string]string{"": "---\nid: abcdefg\n", `{"jobs":[`: `{"id":"abcdef"},`, "[": `{"id":"abcdef"},`} {
		count := 0
		in := strings.NewReader(start + strings.Repeat(job, 1<<16))
		err := Scan(t.Context(), Stdin, in, Options{}, func(_ Job, faults Faults) error {
			if count++; count == 100 || len(faults) > 0 {
				return enough
			}
			return nil
		})
		if err != enough || count != 100 || in.Len() < 1<<19 {
			t.Errorf("%q: %v after %d jobs, with %d bytes left", start, err, count, in.Len())
		}
	}
}
