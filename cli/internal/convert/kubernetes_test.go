package convert

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

const fullCronJob = `apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
  namespace: shop
  uid: 1234
  labels: {team: billing}
spec:
  schedule: "0 6 */2 * MON"
  timeZone: Europe/Berlin
  concurrencyPolicy: Replace
  startingDeadlineSeconds: 200
  successfulJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 600
      template:
        spec:
          activeDeadlineSeconds: 120
          restartPolicy: Never
          volumes: [{name: data}]
          containers:
          - name: main
            image: shop/report:1
            command: [sh, -c]
            args: ["a && b"]
            resources: {}
            env:
            - {name: LEVEL, value: debug}
            - {name: API_KEY, value: hunter2}
            - {name: DB, valueFrom: {secretKeyRef: {name: db}}}
          - name: proxy
status: {active: [a]}
`

// smallCronJob returns a manifest on one line, with further fields of its spec.
func smallCronJob(name, spec string) string {
	return fmt.Sprintf("{apiVersion: batch/v1, kind: CronJob, metadata: {name: %s}, spec: {%s, "+
		"jobTemplate: {spec: {template: {spec: {containers: [{command: [x]}]}}}}}}\n", name, spec)
}

func TestACronJobKeepsItsPolicies(t *testing.T) {
	r := mustConvert(t, fullCronJob, Options{})
	wantJobs(t, r, `id: "shop:report" queue: "kubernetes" labels {key: "team" value: "billing"}
		schedule {cron {lines: "0 6 1-31/2 * MON" zone: "Europe/Berlin"}} overlap: OVERLAP_CANCEL_RUNNING
		start_deadline {seconds: 200} attempt_timeout {seconds: 120}
		retry {max_attempts: 3 first_delay {seconds: 10} max_delay {seconds: 360} max_elapsed {seconds: 600}}
		content_type: "application/json" payload: '{"image":"shop/report:1","command":["sh","-c"],"args":["a && b"],"env":{"LEVEL":"debug"}}'`)
	want := map[int]string{
		9:  "also on every MON",
		13: "spec.successfulJobsHistoryLimit is not carried over", 22: "volumes", 30: "LEVEL is copied", 31: "secret", 32: "DB", 33: `"proxy"`,
	}
	if wantNotes(t, r, want); len(r.Notes) != len(want) || strings.Contains(fmt.Sprint(r), "hunter2") {
		t.Errorf("notes: %+v", r.Notes)
	}
}

func TestListsDocumentsAndOtherKinds(t *testing.T) {
	r := mustConvert(t, "apiVersion: v1\nkind: List\nitems:\n"+
		"- "+smallCronJob("a", `<<: &shared {schedule: "0 ? * * *", concurrencyPolicy: Forbid}`)+
		"- "+smallCronJob("b", `<<: *shared, schedule: "@every 1h"`)+
		"- {kind: Secret, metadata: {name: db}}\n---\n---\n"+
		smallCronJob("a", `schedule: "@daily"`)+"---\n"+
		smallCronJob("c", `schedule: "0 0 9 * * *"`)+"---\n"+
		smallCronJob("d", `schedule: "@daily", suspend: maybe`)+"---\n"+
		smallCronJob("e", `schedule: "@daily", timeZone: Mars/Base`)+"---\n"+
		smallCronJob("f", `schedule: "@daily", suspend: false, suspend: true`), Options{})
	const rest = ` queue: "kubernetes" overlap: OVERLAP_SKIP content_type: "application/json" payload: '{"command":["x"]}'
		retry {max_attempts: 7 first_delay {seconds: 10} max_delay {seconds: 360}}`
	wantJobs(t, r, `id: "a" schedule {cron {lines: "0 * * * *" zone: "UTC"}}`+rest, `id: "b" schedule {every {interval {seconds: 3600}}}`+rest)
	wantNotes(t, r, map[int]string{
		4: "no time zone", 6: `Secret "db" is not a CronJob`, 9: "already used in line 4", 11: "Kubernetes takes 5", 13: "true or false",
		15: "Mars/Base", 17: "set twice",
	})
}

func TestASuspendedCronJobDoesNotBecomeActiveSilently(t *testing.T) {
	text := smallCronJob("a", `schedule: "@daily", suspend: true`)
	r := mustConvert(t, text, Options{})
	wantJobs(t, r)
	wantNotes(t, r, map[int]string{1: "--include-suspended"})

	r = mustConvert(t, text, Options{IncludeSuspended: true})
	wantNotes(t, r, map[int]string{1: "starts paused"})
	if len(r.Jobs) != 1 || !r.Jobs[0].StartPaused || r.Jobs[0].Labels["suspended"] != "true" {
		t.Errorf("jobs: %v", r.Jobs)
	}
}

func TestACronJobsRunExpiresWhenTheNextIsDue(t *testing.T) {
	for spec, want := range map[string]time.Duration{
		`"* * * * *"`: time.Minute, `"@hourly"`: time.Hour, `"0 9,17 * * 1-5"`: 8 * time.Hour, `"@daily", concurrencyPolicy: Allow`: day,
		`"@weekly"`: 7 * day, `"@monthly"`: 28 * day, `"0 0 29 2 *"`: maxDeadline, `"@every 3h"`: 3 * time.Hour,
		`"*/5 * * * *", startingDeadlineSeconds: 3600`: 5 * time.Minute, `"@daily", startingDeadlineSeconds: 60`: time.Minute,
	} {
		if got := mustConvert(t, smallCronJob("a", "schedule: "+spec), Options{}).Jobs[0].StartDeadline.AsDuration(); got != want {
			t.Errorf("%s: the start deadline is %s, want %s", spec, got, want)
		}
	}
}

func TestJSONIsReadLikeYAML(t *testing.T) {
	const text = `{"apiVersion": "v1", "kind": "List", "items": [
  {"kind": "CronJob", "metadata": {"name": "a", "namespace": null, "labels": {"a": "null"}},
   "spec": {"schedule": "@daily", "suspend": false, "startingDeadlineSeconds": 20,
    "other": [1], "jobTemplate": {"spec": {"template": {"spec": {"containers": [
     {"args": ["\u00e9\n", 1.50], "resources": {}}]}}}}}},
  {"kind": "CronJob", "kind": "twice"}]}`
	got, want := mustConvert(t, text, Options{}), mustConvert(t, text+" # only YAML has comments", Options{})
	if len(got.Jobs) != 1 || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}
