package jobform

import (
	"bytes"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	settings = `"id": "report", "queue": "mail", "catchUp": "CATCH_UP_ALL", "catchUpWindow": "90061.5s", "payload": "AP8=",
		"contentType": "image/png", "labels": {"team": "a=b", " odd ": "two\nlines", "q": "\"x\""}, "headers": {"a=b": ""}, "priority": 0,
		"fairnessKey": "k", "lease": "45s", "startDeadline": "0.250s", "retention": "604800s", "attemptTimeout": "60s", "atMostOnce": true,
		"retry": {"maxAttempts": 7, "firstDelay": "0s", "factorThousandths": 1001, "maxDelay": "7200s", "jitterThousandths": 0, "maxLost": 2,
		"maxElapsed": "86400s"}`
	recurringSettings = settings + `, "overlap": "OVERLAP_QUEUE_ONE", "catchUpPerMinute": 9, "pauseAfterFailures": 4`
	// The end is in the hour that Berlin repeats.
	cronJob = `{` + recurringSettings + `, "schedule": {"spread": "300s", "maxFiresPerDay": 9, "cron": {"lines": ["30 2 * * *", "0 9 * * MON"],
		"zone": "Europe/Berlin", "gap": "GAP_SKIP", "repeat": "REPEAT_BOTH", "start": "2030-01-01T00:00:00Z", "end": "2030-10-27T00:30:00Z",
		"maxRuns": 100, "exclude": {"dates": ["2030-05-01"], "weekdays": "SUN", "lines": ["* * 1 1 *"]}}}}`
	everyJob = `{` + recurringSettings + `, "schedule": {"every": {"interval": "90s", "anchor": "2026-01-01T00:00:00.123Z"}}}`
	onceJob  = `{` + settings + `, "schedule": {"at": "2030-01-01T08:00:10Z"}}`
)

func decode[M proto.Message](t *testing.T, message M, text string) M {
	t.Helper()
	if err := protojson.Unmarshal([]byte(text), message); err != nil {
		t.Fatal(err)
	}
	return message
}

// submit returns the form as a browser sends it after the user has set some fields, given as pairs of name and text.
func submit(f *Form, edits ...string) *Form {
	values := url.Values{}
	for name, value := range f.Hidden() {
		values.Set(name, value)
	}
	typed := maps.Clone(f.values)
	for pair := range slices.Chunk(edits, 2) {
		typed[pair[0]] = pair[1]
	}
	for _, field := range fields {
		if field.Control != Checkbox || typed[field.Name] != "" {
			values.Set(field.Name, strings.ReplaceAll(typed[field.Name], "\n", "\r\n"))
		}
	}
	return Read(values)
}

func TestEverySettingSurvivesTheForm(t *testing.T) {
	for _, text := range []string{cronJob, everyJob, onceJob, workflowJob} {
		form := submit(Open(decode(t, &carillonv1.Job{}, text), "Asia/Tokyo"))
		if spec, ok := form.Spec(); !ok || !proto.Equal(spec, decode(t, &carillonv1.JobSpec{}, text)) {
			t.Errorf("%s became %v, with the errors %v", text, spec, form.errors)
		}
		if _, mask, _ := form.Update(); len(mask) > 0 {
			t.Errorf("an untouched form changes %v", mask)
		}
	}
}

func TestEveryFieldOfAJobIsInTheForm(t *testing.T) {
	covered := []string{ // left out on purpose
		"tenant", "payload_text", "payload_json", "unique_key", "debounce_key", "debounce_max_wait", "supersede_retries", "tag_id",
		"strict_overlap", "start_paused",
	}
	for _, f := range fields {
		name, _, _ := strings.Cut(f.path, ".")
		covered = append(covered, name)
	}
	all := (&carillonv1.JobSpec{}).ProtoReflect().Descriptor().Fields()
	for i := range all.Len() {
		if name := string(all.Get(i).Name()); !slices.Contains(covered, name) {
			t.Errorf("the form has no field for %s", name)
		}
	}
}

func TestAnUpdateNamesOnlyWhatChanged(t *testing.T) {
	for _, test := range []struct {
		job   string
		edits []string
		want  string
	}{
		{cronJob, []string{"priority", "8"}, "priority"},
		{cronJob, []string{"max_attempts", ""}, "retry.max_attempts"},
		{cronJob, []string{"at_most_once", ""}, "at_most_once"},
		{cronJob, []string{"gap", "shift"}, "schedule.cron.gap"},
		{cronJob, []string{"dialect", "quartz"}, "schedule.cron.lines schedule.cron.dialect"},
		{cronJob, []string{"zone", "UTC"}, "schedule.cron.zone schedule.cron.start schedule.cron.end"},
		{cronJob, []string{"kind", Every, "interval", "1h"}, "schedule"},
		{cronJob, []string{"interval", "not shown", "id", "other"}, ""},
		{cronJob, []string{"payload_format", formatText}, "payload"},
		{everyJob, []string{"end", "2031-01-01"}, "schedule.every.end"},
		{onceJob, []string{"at", "+1h"}, "schedule"},
		{`{"redacted": true, "schedule": {"at": "2030-01-01T08:00:00Z"}}`, []string{"payload_format", formatJSON, "content_type", "a/b"}, "content_type"},
		{`{"payloadRef": " a\nb", "schedule": {"at": "2030-01-01T08:00:00Z"}}`, []string{"queue", "q"}, "queue"},
	} {
		form := submit(Open(decode(t, &carillonv1.Job{}, test.job), "UTC"), test.edits...)
		if _, mask, ok := form.Update(); !ok || strings.Join(mask, " ") != test.want {
			t.Errorf("editing %q changes %q with the errors %v, want %q", test.edits, mask, form.errors, test.want)
		}
	}
}

func TestPayloadsKeepEveryByte(t *testing.T) {
	for payload, format := range map[string]string{
		"\n leading\n": formatText, "a\r\nb\r\n": formatCRLF, "a\r\nb\n": formatBase64, "a\rb": formatBase64, "a\r\r\n": formatBase64,
		"\x00": formatBase64, "\xff": formatBase64, "{\n\t\"n\": 1.0}": formatJSON,
	} {
		form := submit(Open(&carillonv1.Job{Payload: []byte(payload)}, "UTC"))
		if spec, _ := form.Spec(); !bytes.Equal(spec.Payload, []byte(payload)) || form.values["payload_format"] != format {
			t.Errorf("%q came back as %q in the format %s, want %s", payload, spec.Payload, form.values["payload_format"], format)
		}
	}
}

func TestMistakesAreReportedBesideTheirField(t *testing.T) {
	for _, test := range [][]string{
		{"has no unit", "lease", "30"},
		{"Europe/Berlin", "zone", "Europe/Berlim"},
		{"does not exist in Europe/Berlin", "start", "2030-03-31 02:30"},
		{"is neither a time", "at", "tomorrow", "kind", Once},
		{"Enter an interval", "interval", "", "kind", Every},
		{"Line 2 is not key=value", "labels", "a=b\nc"},
		{"Line 2 repeats", "headers", "a=b\n\"a\" = c"},
		{"line 2", "payload", "{\n,}", "payload_format", formatJSON},
		{"line 2", "steps", "[\n{name: a}]"},
		{"a JSON array", "steps", `{"name": "a"}`},
		{`Step 2: unknown field "afer"`, "steps", `[{}, {"afer": []}]`},
		{"Step 1: lease", "steps", `[{"lease": "soon"}]`},
		{"Step 1:", "steps", `[null]`},
		{"not base64", "payload", "hello!"},
		{"from 1 to 10", "factor", "NaN"},
		{"too large", "priority", "4294967296"},
		{"at least 1", "max_attempts", "0"},
		{"either a payload or", "payload_ref", "s3://b/k"},
	} {
		form := submit(Open(decode(t, &carillonv1.Job{}, cronJob), "UTC"), test[1:]...)
		_, _, ok := form.Update()
		if in := form.Input(test[1]); ok || !strings.Contains(in.Error, test[0]) || in.Value != test[2] {
			t.Errorf("%q gives the errors %q and the text %q, want %q", test[1:], form.errors, in.Value, test[0])
		}
	}
}

func TestRebasingKeepsBothSidesChanges(t *testing.T) {
	job := decode(t, &carillonv1.Job{}, cronJob)
	form := submit(Open(job, "UTC"), "priority", "8", "lease", "1m")
	job.Queue, job.Priority = "other", proto.Uint32(2)
	rebased, differences := form.Rebase(job)
	if want := []Difference{{"Queue", "other", false}, {"Priority", "2", true}}; !slices.Equal(differences, want) {
		t.Errorf("the differences are %v, want %v", differences, want)
	}
	if patch, mask, _ := submit(rebased).Update(); !slices.Equal(mask, []string{"lease", "priority"}) || patch.GetPriority() != 8 {
		t.Errorf("the second try changes %v to %v", mask, patch)
	}
}
