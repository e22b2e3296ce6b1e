package rpc

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

var update = flag.Bool("update", false, "rewrite the generated docs")

// testLogger keeps the log of a test with it.
func testLogger(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

const limitsIntroduction = "# Limits\n\n" +
	"Unless a table says otherwise, a request beyond a limit fails with `invalid_argument`, and the [error](api.md) names the field.\n" +
	"A single figure is a maximum. Text is UTF-8 without NUL. Times and delays are rounded up to the millisecond.\n\n" +
	"The [command line](cli.md#input-limits), [console](../guides/console.md#limits), [outbox](../guides/transactions.md#limits),\n" +
	"[backups](../operations/backup.md#limits) and [regions](../operations/regions.md#limits) have further limits.\n\n" +
	"This page is generated from `rpc/internal/limits` by `go test ./rpc -run Limits -update`.\n"

// writeLimits writes a section as a Markdown table, without the columns that none of its limits uses.
func writeLimits(doc *strings.Builder, section limits.Section) {
	hasDefault := slices.ContainsFunc(section.Limits, func(l limits.Limit) bool { return l.Default != "" })
	hasBeyond := slices.ContainsFunc(section.Limits, func(l limits.Limit) bool { return l.Beyond != "" })
	row := func(fields, accepted, unset, beyond string) {
		cells := []string{fields, accepted}
		if hasDefault {
			cells = append(cells, unset)
		}
		if hasBeyond {
			cells = append(cells, beyond)
		}
		fmt.Fprintf(doc, "| %s |\n", strings.Join(cells, " | "))
	}
	fmt.Fprintf(doc, "\n## %s\n\n", section.Title)
	row("Applies to", "Limit", "Default", "When exceeded")
	row("---", "---", "---", "---")
	for _, l := range section.Limits {
		row(l.Fields, l.Range, l.Default, l.Beyond)
	}
}

// docs/reference/limits.md is printed from the table.
func TestLimitsAreDocumented(t *testing.T) {
	const path = "../docs/reference/limits.md"
	var doc strings.Builder
	doc.WriteString(limitsIntroduction)
	for _, section := range limits.Table {
		writeLimits(&doc, section)
	}
	if *update {
		if err := os.WriteFile(path, []byte(doc.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != doc.String() {
		t.Errorf("docs/reference/limits.md is not what limits.Table says (%v): go test ./rpc -run Limits -update", err)
	}
}

// edge is both sides of a limit. field is what the error names; empty: the call as a whole. good may fail otherwise, but
// not with invalid_argument.
type edge struct {
	good, bad func(*testServer) error
	field     string
}

// job makes a call that creates a job changed by fn.
func job(fn func(*carillonv1.JobSpec)) func(*testServer) error {
	return func(s *testServer) error {
		spec := &carillonv1.JobSpec{Schedule: in(time.Hour)}
		fn(spec)
		_, err := s.CreateJob(context.Background(), &carillonv1.CreateJobRequest{Job: spec})
		return err
	}
}

func in(d time.Duration) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(d)}}
}

func at(t time.Time) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_At{At: timestamppb.New(t)}}
}

func every(e *carillonv1.Every) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: e}}
}

func cronJob(c *carillonv1.Cron) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: c}}
}

func hourly() *carillonv1.Schedule { return cronJob(&carillonv1.Cron{Lines: []string{"@hourly"}}) }

// cronEdge is an edge of a calendar schedule.
func cronEdge(field string, good, bad func(*carillonv1.Cron)) edge {
	of := func(fill func(*carillonv1.Cron)) func(*testServer) error {
		return job(func(j *carillonv1.JobSpec) {
			c := &carillonv1.Cron{}
			fill(c)
			j.Schedule = cronJob(c)
		})
	}
	return edge{field: field, good: of(good), bad: of(bad)}
}

func lines(n int) func(*carillonv1.Cron) {
	return func(c *carillonv1.Cron) { c.Lines = slices.Repeat([]string{"0 0 * * *"}, n) }
}

// lineOf has a second line of n bytes.
func lineOf(n int) func(*carillonv1.Cron) {
	return func(c *carillonv1.Cron) { c.Lines = []string{"0 0 * * *", "0 1 * * *" + strings.Repeat(" ", n-9)} }
}

func dates(n int) func(*carillonv1.Cron) {
	return func(c *carillonv1.Cron) {
		lines(1)(c)
		c.Exclude = &carillonv1.Exclusions{Dates: slices.Repeat([]string{"2026-12-24..2027-01-06"}, n)}
	}
}

// heavy is a schedule of about 32 KiB: patterns that no series shortens, and n dates.
func heavy(n int) func(*carillonv1.Cron) {
	list := func(from, to int) string {
		var items []string
		for i := from; i <= to; i++ {
			if i%3 > 0 {
				items = append(items, fmt.Sprint(i))
			}
		}
		return strings.Join(items, ",")
	}
	var days, weekdays []string
	for i := 1; i <= 30; i++ {
		days = append(days, fmt.Sprintf("%dW,L-%d", i, i))
		weekdays = append(weekdays, fmt.Sprintf("%d#%d", i%7, 1+i%5))
	}
	line := strings.Join([]string{
		list(0, 59), list(0, 59), list(0, 23), list(1, 31) + "," + strings.Join(days, ","), list(1, 12), strings.Join(weekdays, ","), list(1970, 2199),
	}, " ")
	return func(c *carillonv1.Cron) {
		dates(n)(c)
		c.Lines, c.Exclude.Lines = slices.Repeat([]string{line}, 16), []string{line[:len(line)-5], line[:len(line)-5], "* 0 * * *"}
	}
}

// jobEdge is an edge of one field of a job: set puts n into it.
func jobEdge[N any](field string, good, bad N, set func(*carillonv1.JobSpec, N)) edge {
	return edge{
		field: field,
		good:  job(func(j *carillonv1.JobSpec) { set(j, good) }),
		bad:   job(func(j *carillonv1.JobSpec) { set(j, bad) }),
	}
}

// spanEdges are both ends of a duration of a job.
func spanEdges(field string, low, high time.Duration, set func(*carillonv1.JobSpec, *durationpb.Duration)) []edge {
	return []edge{
		jobEdge(field, durationpb.New(low), durationpb.New(low-time.Millisecond), set),
		jobEdge(field, durationpb.New(high), durationpb.New(high+time.Millisecond), set),
	}
}

// backfillEdge is the most occurrences of a backfill, and one more.
func backfillEdge(most uint32, overlap carillonv1.Overlap) edge {
	call := func(n uint32) func(*testServer) error {
		return func(s *testServer) error {
			_, err := s.BackfillJob(context.Background(), &carillonv1.BackfillJobRequest{
				Id: "nobody", From: timestamppb.New(time.UnixMilli(startMS)), To: timestamppb.New(time.UnixMilli(startMS)),
				MaxOccurrences: n, Overlap: overlap,
			})
			return err
		}
	}
	return edge{field: "max_occurrences", good: call(most), bad: call(most + 1)}
}

func chars(n int) string { return strings.Repeat("a", n) }

func entries(n int) map[string]string {
	m := map[string]string{}
	for i := range n {
		m[fmt.Sprint("k", i)] = ""
	}
	return m
}

const someExecution = "default~j~1~s~1"

// someToken is one of someExecution's shard, of four.
var someToken = guard.LeaseToken{Shard: newFakeBackend(4).ShardOf(limits.DefaultName, "j"), Fencing: 1}.String()

// callEdge makes an edge of one request message.
func callEdge[Req, Res any](field string, handle func(*testServer, context.Context, *Req) (*Res, error), good, bad *Req) edge {
	run := func(req *Req) func(*testServer) error {
		return func(s *testServer) error {
			_, err := handle(s, context.Background(), req)
			return err
		}
	}
	return edge{field: field, good: run(good), bad: run(bad)}
}

func exchangeOf(items int, wait time.Duration) *carillonv1.ExchangeRequest {
	claim := claimOf(func(r *carillonv1.ClaimRequest) { r.Wait = durationpb.New(wait) })
	return &carillonv1.ExchangeRequest{Items: make([]*carillonv1.CompleteItem, items), Claim: claim}
}

func heartbeatOf(progress int, extend time.Duration) *carillonv1.HeartbeatExecutionRequest {
	return &carillonv1.HeartbeatExecutionRequest{
		Id: someExecution, LeaseToken: someToken, Progress: make([]byte, progress), Extend: durationpb.New(extend),
	}
}

func outdatedOf(wait time.Duration) *carillonv1.CompleteExecutionRequest {
	req := failedOf(0)
	req.GetFailed().WaitForUpgrade = durationpb.New(wait)
	return req
}

func failedOf(after time.Duration) *carillonv1.CompleteExecutionRequest {
	return &carillonv1.CompleteExecutionRequest{
		Id: someExecution, LeaseToken: someToken,
		Outcome: &carillonv1.CompleteExecutionRequest_Failed{Failed: &carillonv1.Failed{RetryAfter: durationpb.New(after)}},
	}
}

func snoozedOf(delay time.Duration) *carillonv1.CompleteExecutionRequest {
	return &carillonv1.CompleteExecutionRequest{
		Id: someExecution, LeaseToken: someToken,
		Outcome: &carillonv1.CompleteExecutionRequest_Snoozed{Snoozed: &carillonv1.Snoozed{Delay: durationpb.New(delay)}},
	}
}

func claimOf(change func(*carillonv1.ClaimRequest)) *carillonv1.ClaimRequest {
	req := &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}}
	change(req)
	return req
}

func weighing(weights map[string]uint32) *carillonv1.ClaimRequest {
	return &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"a", "b"}, Weights: weights}
}

func batchOf(n int) *carillonv1.BatchCreateJobsRequest {
	req := &carillonv1.BatchCreateJobsRequest{}
	for range n {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(time.Hour)}})
	}
	return req
}

func limitEdges() map[string][]edge {
	type spec = *carillonv1.JobSpec
	ptr := func(n uint32) *uint32 { return &n }
	now := time.UnixMilli(startMS)
	ids := func(n int) []string {
		list := make([]string, n)
		for i := range list {
			list[i] = someExecution
		}
		return list
	}
	return map[string][]edge{
		"id": {
			jobEdge("job.id", chars(128), chars(129), func(j spec, s string) { j.Id = s }),
			jobEdge("job.id", "aZ0._:@+{}-", "a~b", func(j spec, s string) { j.Id = s }),
			jobEdge("job.tenant", chars(128), chars(129), func(j spec, s string) { j.Tenant = s }),
			jobEdge("job.queue", chars(128), "a b", func(j spec, s string) { j.Queue = s }),
			callEdge("worker", (*testServer).Claim, claimOf(func(*carillonv1.ClaimRequest) {}),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Worker = "" })),
			callEdge("name", (*testServer).GetQueue, &carillonv1.GetQueueRequest{Name: chars(128)}, &carillonv1.GetQueueRequest{Name: chars(129)}),
		},
		"idempotency_key": {
			callEdge("idempotency_key", (*testServer).CreateJob,
				&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(1)}, IdempotencyKey: strings.Repeat("~", 128)},
				&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(1)}, IdempotencyKey: chars(129)}),
			callEdge("claim_id", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.ClaimId = "a b" }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.ClaimId = "a\tb" })),
		},
		"execution_id": {
			callEdge("id", (*testServer).GetExecution, &carillonv1.GetExecutionRequest{Id: someExecution},
				&carillonv1.GetExecutionRequest{Id: someExecution + "~" + chars(513)}),
			callEdge("id", (*testServer).GetExecution, &carillonv1.GetExecutionRequest{Id: someExecution + "~x"},
				&carillonv1.GetExecutionRequest{Id: "nonsense"}),
		},
		"fairness_key": {jobEdge("job.fairness_key", chars(128), chars(129), func(j spec, s string) { j.FairnessKey = s })},
		"payload": {jobEdge("job.payload", make([]byte, limits.DefaultMaxPayloadBytes), make([]byte, limits.DefaultMaxPayloadBytes+1),
			func(j spec, b []byte) { j.Payload = b })},
		"content_type": {jobEdge("job.content_type", chars(256), chars(257), func(j spec, s string) { j.ContentType = s })},
		"payload_ref": {
			jobEdge("job.payload_ref", chars(2048), chars(2049), func(j spec, s string) { j.PayloadRef = s }),
			jobEdge("job.payload_ref", "", "ref", func(j spec, s string) { j.PayloadRef, j.Payload = s, []byte("p") }),
		},
		// What lies beyond these two is accepted, and has tests of its own.
		"result": nil, "error": nil, "log_line": nil, "logs": nil,
		"progress": {callEdge("progress", (*testServer).HeartbeatExecution, heartbeatOf(16<<10, time.Second), heartbeatOf(16<<10+1, time.Second))},
		"reason": {callEdge("reason", (*testServer).PauseJob, &carillonv1.PauseJobRequest{Id: "j", Reason: chars(1024)},
			&carillonv1.PauseJobRequest{Id: "j", Reason: chars(1025)})},
		"search": {callEdge("search", (*testServer).ListJobs, &carillonv1.ListJobsRequest{Search: chars(256)},
			&carillonv1.ListJobsRequest{Search: chars(257)})},
		"paused_by": {callEdge("paused_by", (*testServer).PauseJob, &carillonv1.PauseJobRequest{Id: "j", PausedBy: chars(256)},
			&carillonv1.PauseJobRequest{Id: "j", PausedBy: chars(257)}),
			callEdge("requested_by", (*testServer).PurgeDeadLetters,
				&carillonv1.PurgeDeadLettersRequest{Filter: &carillonv1.DeadLetterFilter{}, RequestedBy: chars(256)},
				&carillonv1.PurgeDeadLettersRequest{Filter: &carillonv1.DeadLetterFilter{}, RequestedBy: chars(257)})},
		"pause_until": {
			callEdge("until", (*testServer).PauseJob, &carillonv1.PauseJobRequest{Id: "j", Until: timestamppb.New(now.Add(limits.Horizon))},
				&carillonv1.PauseJobRequest{Id: "j", Until: timestamppb.New(now.Add(limits.Horizon + 1))}),
			callEdge("rule.until", (*testServer).CreatePauseRule, ruleUntil(now.Add(time.Millisecond)), ruleUntil(now)),
		},
		"labels":    {jobEdge("job.labels", 64, 65, func(j spec, n int) { j.Labels = entries(n) })},
		"label_key": {jobEdge("job.labels", chars(63), chars(64), func(j spec, s string) { j.Labels = map[string]string{s: ""} })},
		"label_value": {jobEdge("job.labels[k]", chars(256), chars(257),
			func(j spec, s string) { j.Labels = map[string]string{"k": s} })},
		"label_filters": {callEdge("label", (*testServer).ListJobs, &carillonv1.ListJobsRequest{Label: ids(16)},
			&carillonv1.ListJobsRequest{Label: ids(17)})},
		"error_type": nil, "error_location": nil, // see TestAnErrorsTypeAndLocationAreTruncated
		"state_filters": nil, // see TestAnInvalidWhereNamesItsField
		"task_filter": {callEdge("where.task", (*testServer).ListExecutions,
			&carillonv1.ListExecutionsRequest{Where: &carillonv1.ExecutionFilter{Task: chars(4096)}},
			&carillonv1.ListExecutionsRequest{Where: &carillonv1.ExecutionFilter{Task: chars(4097)}})},
		"pause_rules": nil, // see TestPauseRulesAreBounded
		"headers":     {jobEdge("job.headers", 64, 65, func(j spec, n int) { j.Headers = entries(n) })},
		"header_key":  {jobEdge("job.headers", chars(128), chars(129), func(j spec, s string) { j.Headers = map[string]string{s: ""} })},
		"header_value": {jobEdge("job.headers[k]", chars(4096), chars(4097),
			func(j spec, s string) { j.Headers = map[string]string{"k": s} })},
		"headers_total": {jobEdge("job.headers", 4092, 4093, func(j spec, n int) {
			j.Headers = map[string]string{"key1": chars(4092), "key2": chars(4092), "key3": chars(4092), "key4": chars(n)}
		})},
		"priority": {jobEdge("job.priority", 9, 10, func(j spec, n uint32) { j.Priority = &n })},
		"instant": {
			jobEdge("job.schedule.at", time.UnixMilli(1), time.UnixMilli(0), func(j spec, t time.Time) { j.Schedule = at(t) }),
			jobEdge("job.schedule.at", now.Add(limits.Horizon), now.Add(limits.Horizon+time.Millisecond),
				func(j spec, t time.Time) { j.Schedule = at(t) }),
			jobEdge("job.schedule.every.end", now.Add(limits.Horizon), now.Add(limits.Horizon+1), func(j spec, t time.Time) {
				j.Schedule = every(&carillonv1.Every{Interval: durationpb.New(time.Hour), End: timestamppb.New(t)})
			}),
		},
		"delay": append(spanEdges("job.schedule.delay", 0, limits.Horizon,
			func(j spec, d *durationpb.Duration) { j.Schedule.When = &carillonv1.Schedule_Delay{Delay: d} }),
			callEdge("snoozed.delay", (*testServer).CompleteExecution, snoozedOf(limits.Horizon), snoozedOf(limits.Horizon+time.Millisecond)),
			callEdge("snoozed.delay", (*testServer).CompleteExecution, snoozedOf(0), snoozedOf(-time.Second))),
		"interval": append(spanEdges("job.schedule.every.interval", time.Second, limits.Horizon,
			func(j spec, d *durationpb.Duration) { j.Schedule = every(&carillonv1.Every{Interval: d}) }),
			jobEdge("job.schedule.every.interval", time.Second+time.Millisecond, time.Second+time.Microsecond,
				func(j spec, d time.Duration) { j.Schedule = every(&carillonv1.Every{Interval: durationpb.New(d)}) })),
		"cron_lines": {
			cronEdge("job.schedule.cron.lines", lines(16), lines(17)),
			cronEdge("job.schedule.cron.lines", lines(1), func(*carillonv1.Cron) {}),
		},
		"cron_line": {
			cronEdge("job.schedule.cron.lines[1]", lineOf(2048), lineOf(2049)),
			cronEdge("job.schedule.cron.exclude.lines[0]",
				func(c *carillonv1.Cron) {
					lines(1)(c)
					c.Exclude = &carillonv1.Exclusions{Lines: []string{"* 8 * * *"}}
				},
				func(c *carillonv1.Cron) {
					lines(1)(c)
					c.Exclude = &carillonv1.Exclusions{Lines: []string{"* 24 * * *"}}
				}),
		},
		"cron_zone": {cronEdge("job.schedule.cron.zone",
			func(c *carillonv1.Cron) { lines(1)(c); c.Zone = "Europe/Kiev" },
			func(c *carillonv1.Cron) { lines(1)(c); c.Zone = "Europe/Kyiw" })},
		"exclude_dates": {
			cronEdge("job.schedule.cron.exclude.dates", dates(400), dates(401)),
			cronEdge("job.schedule.cron.exclude.dates[0]", dates(1),
				func(c *carillonv1.Cron) {
					lines(1)(c)
					c.Exclude = &carillonv1.Exclusions{Dates: []string{"2200-01-01"}}
				}),
		},
		"exclude_lines": {cronEdge("job.schedule.cron.exclude.lines",
			func(c *carillonv1.Cron) {
				lines(1)(c)
				c.Exclude = &carillonv1.Exclusions{Lines: slices.Repeat([]string{"* 8 * * *"}, 4)}
			},
			func(c *carillonv1.Cron) {
				lines(1)(c)
				c.Exclude = &carillonv1.Exclusions{Lines: slices.Repeat([]string{"* 8 * * *"}, 5)}
			})},
		"cron_bytes": {cronEdge("job.schedule.cron", heavy(252), heavy(253))},
		"spread": spanEdges("job.schedule.spread", 0, 24*time.Hour, func(j spec, d *durationpb.Duration) {
			j.Schedule = every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})
			j.Schedule.Spread = d
		}),
		"max_fires_per_day": {
			jobEdge("job.schedule.max_fires_per_day", 24, 23, func(j spec, n uint32) { j.Schedule = hourly(); j.Schedule.MaxFiresPerDay = n }),
			jobEdge("job.schedule.max_fires_per_day", 25, 24, func(j spec, n uint32) {
				j.Schedule = every(&carillonv1.Every{Interval: durationpb.New(time.Hour - time.Second)})
				j.Schedule.MaxFiresPerDay = n
			}),
		},
		"catch_up_per_minute": {jobEdge("job.catch_up_per_minute", 60_000, 60_001, func(j spec, n uint32) {
			j.Schedule, j.CatchUp, j.CatchUpPerMinute = hourly(), carillonv1.CatchUp_CATCH_UP_ALL, n
		})},
		"pause_after_failures": {jobEdge("job.pause_after_failures", 1000, 1001, func(j spec, n uint32) {
			j.Schedule, j.PauseAfterFailures = hourly(), n
		})},
		"preview": {callEdge("count", (*testServer).PreviewSchedule, &carillonv1.PreviewScheduleRequest{Schedule: hourly(), Count: 1000},
			&carillonv1.PreviewScheduleRequest{Schedule: hourly(), Count: 1001})},
		"catch_up_window": spanEdges("job.catch_up_window", time.Millisecond, limits.Year,
			func(j spec, d *durationpb.Duration) { j.CatchUpWindow = d }),
		"max_attempts": {jobEdge("job.retry.max_attempts", 1000, 1001,
			func(j spec, n uint32) { j.Retry = &carillonv1.RetryPolicy{MaxAttempts: n} })},
		"max_lost": {jobEdge("job.retry.max_lost", 20, 21,
			func(j spec, n uint32) { j.Retry = &carillonv1.RetryPolicy{MaxLost: n} })},
		"first_delay": spanEdges("job.retry.first_delay", 0, 24*time.Hour,
			func(j spec, d *durationpb.Duration) { j.Retry = &carillonv1.RetryPolicy{FirstDelay: d} }),
		"factor": {
			jobEdge("job.retry.factor_thousandths", 1000, 999,
				func(j spec, n uint32) { j.Retry = &carillonv1.RetryPolicy{FactorThousandths: n} }),
			jobEdge("job.retry.factor_thousandths", 10_000, 10_001,
				func(j spec, n uint32) { j.Retry = &carillonv1.RetryPolicy{FactorThousandths: n} }),
		},
		"max_delay": spanEdges("job.retry.max_delay", 0, 7*24*time.Hour,
			func(j spec, d *durationpb.Duration) { j.Retry = &carillonv1.RetryPolicy{MaxDelay: d} }),
		"jitter": {jobEdge("job.retry.jitter_thousandths", 1000, 1001,
			func(j spec, n uint32) { j.Retry = &carillonv1.RetryPolicy{JitterThousandths: ptr(n)} })},
		"wait_for_upgrade": {
			callEdge("failed.wait_for_upgrade", (*testServer).CompleteExecution, outdatedOf(7*24*time.Hour), outdatedOf(7*24*time.Hour+time.Millisecond)),
			callEdge("failed.wait_for_upgrade", (*testServer).CompleteExecution, outdatedOf(0), outdatedOf(-time.Second)),
		},
		"retry_after": {
			callEdge("failed.retry_after", (*testServer).CompleteExecution, failedOf(7*24*time.Hour), failedOf(7*24*time.Hour+time.Millisecond)),
			callEdge("failed.retry_after", (*testServer).CompleteExecution, failedOf(0), failedOf(-time.Second)),
		},
		"lease": spanEdges("job.lease", time.Second, 24*time.Hour, func(j spec, d *durationpb.Duration) { j.Lease = d }),
		"queue_attempt_timeout": {callEdge("queue.attempt_timeout", (*testServer).CreateQueue,
			limited(&carillonv1.Queue{AttemptTimeout: durationpb.New(time.Second)}),
			limited(&carillonv1.Queue{AttemptTimeout: durationpb.New(time.Second - time.Millisecond)}))},
		"queue_retention": {callEdge("queue.retention", (*testServer).CreateQueue,
			limited(&carillonv1.Queue{Retention: durationpb.New(time.Hour)}),
			limited(&carillonv1.Queue{Retention: durationpb.New(time.Hour - time.Millisecond)}))},
		"claim_lease": {
			callEdge("extend", (*testServer).HeartbeatExecution, heartbeatOf(0, time.Second), heartbeatOf(0, time.Second-time.Millisecond)),
			callEdge("lease", (*testServer).Claim,
				claimOf(func(r *carillonv1.ClaimRequest) { r.Lease = durationpb.New(24 * time.Hour) }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Lease = durationpb.New(25 * time.Hour) })),
		},
		"start_deadline": spanEdges("job.start_deadline", time.Millisecond, limits.Year,
			func(j spec, d *durationpb.Duration) { j.StartDeadline = d }),
		"cleanup_timeout": spanEdges("job.cleanup_timeout", time.Second, 30*24*time.Hour,
			func(j spec, d *durationpb.Duration) { j.CleanupTimeout = d }),
		"run_timeout": spanEdges("job.run_timeout", time.Second, limits.Year,
			func(j spec, d *durationpb.Duration) { j.RunTimeout, j.Steps = d, fanOuts(0, 0) }),
		"attempt_timeout": spanEdges("job.attempt_timeout", time.Second, 30*24*time.Hour,
			func(j spec, d *durationpb.Duration) { j.AttemptTimeout = d }),
		"debounce_max_wait": spanEdges("job.debounce_max_wait", time.Second, limits.Year,
			func(j spec, d *durationpb.Duration) { j.Id, j.DebounceKey, j.DebounceMaxWait = "", "k", d }),
		"max_elapsed": spanEdges("job.retry.max_elapsed", time.Second, limits.Year,
			func(j spec, d *durationpb.Duration) { j.Retry = &carillonv1.RetryPolicy{MaxElapsed: d} }),
		"job_key": {
			jobEdge("job.unique_key", chars(128), chars(129), func(j spec, s string) { j.UniqueKey = s }),
			jobEdge("job.sequence_key", chars(128), chars(129), func(j spec, s string) { j.SequenceKey = s }),
			jobEdge("job.id", chars(125), chars(126), func(j spec, s string) { j.Id, j.SequenceKey = s, "k" }),
		},
		"steps":     stepEdges(),
		"step_name": {stepEdge(".name", 64, func(s *carillonv1.Step, n int) { s.Name = chars(n) })},
		"parallelism": {
			jobEdge("job.steps[1].parallelism", 1000, 1001, func(j spec, n uint32) { j.Steps = fanOuts(1, n) }),
			jobEdge("job.steps[10].parallelism", 999, 1000, func(j spec, n uint32) { j.Steps = fanOuts(10, n) }),
		},
		// Tested in workflows_test.go.
		"step_input": nil, "step_pages": nil,
		"retention": spanEdges("job.retention", time.Minute, limits.Year, func(j spec, d *durationpb.Duration) { j.Retention = d }),
		"shares": {
			callEdge("queue.priority_shares.weights", (*testServer).CreateQueue, sharing(&carillonv1.PriorityShares{Weights: weights(1000)}),
				sharing(&carillonv1.PriorityShares{Weights: weights(1001)})),
			callEdge("tenant.weight", (*testServer).CreateTenant,
				&carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "t", Weight: 1000}},
				&carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "t", Weight: 1001}}),
		},
		"floor": {callEdge("queue.priority_shares.floor_percent", (*testServer).CreateQueue,
			sharing(&carillonv1.PriorityShares{Strict: true, FloorPercent: 10}),
			sharing(&carillonv1.PriorityShares{Strict: true, FloorPercent: 11}))},
		"concurrency": {
			callEdge("queue.concurrency", (*testServer).CreateQueue, limited(&carillonv1.Queue{Concurrency: 1_000_000}),
				limited(&carillonv1.Queue{Concurrency: 1_000_001})),
			callEdge("queue.key_concurrency", (*testServer).CreateQueue, limited(&carillonv1.Queue{KeyConcurrency: 1_000_000}),
				limited(&carillonv1.Queue{KeyConcurrency: 1_000_001})),
		},
		"start_rate": {
			callEdge("queue.start_rate.starts", (*testServer).CreateQueue, limited(&carillonv1.Queue{StartRate: starts(1_000_000, time.Second)}),
				limited(&carillonv1.Queue{StartRate: starts(1_000_001, time.Second)})),
			callEdge("queue.start_rate.starts", (*testServer).CreateQueue, limited(&carillonv1.Queue{StartRate: starts(1, time.Second)}),
				limited(&carillonv1.Queue{StartRate: starts(0, time.Second)})),
			callEdge("queue.key_start_rate.per", (*testServer).CreateQueue, limited(&carillonv1.Queue{KeyStartRate: starts(1, 24*time.Hour)}),
				limited(&carillonv1.Queue{KeyStartRate: starts(1, 24*time.Hour+time.Millisecond)})),
			callEdge("tenant.start_rate.per", (*testServer).CreateTenant,
				&carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "t", StartRate: starts(1, time.Millisecond)}},
				&carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "t", StartRate: starts(1, 0)}}),
		},
		"quota": {
			callEdge("tenant.max_pending_jobs", (*testServer).CreateTenant, withQuota(1<<50, 0, 0), withQuota(1<<50+1, 0, 0)),
			callEdge("tenant.max_ready_executions", (*testServer).CreateTenant, withQuota(0, 1<<50, 0), withQuota(0, 1<<50+1, 0)),
			callEdge("tenant.max_stored_bytes", (*testServer).CreateTenant, withQuota(0, 0, 1<<50), withQuota(0, 0, 1<<50+1)),
		},
		"batch_items": {
			callEdge("items", (*testServer).BatchCreateJobs, batchOf(1), batchOf(0)),
			callEdge("items", (*testServer).BatchCreateJobs, batchOf(10_000), batchOf(10_001)),
		},
		"batch_calls": {
			callEdge("calls", (*testServer).BatchCalls, getsOf(1, "a"), getsOf(0, "a")),
			callEdge("calls", (*testServer).BatchCalls, getsOf(1_000, "a"), getsOf(1_001, "a")),
		},
		"schedule_set": scheduleSetEdges(),
		// The transport's, tested in transport_test.go, intake_test.go and turns_test.go, and package manifest's.
		"batch_bytes": nil, "inflight_bytes": nil, "refused_bytes": nil, "turns": nil, "parts": nil, "apply_file": nil,
		// Tested with the calls that they apply to, in package fsm and in package backend.
		"journal": nil, "journal_names": nil, // journal_test.go, and durable_limits_test.go in package fsm
		"journal_margin": nil, "step_policy": nil, "step_error": nil, // journal_failures_test.go
		"awaited_names": nil, "child_rivals": nil, // journal_await_test.go, and durable_outcomes_test.go in package fsm
		"waiters": nil, "mask_paths": nil, "cancel_tasks": nil, "listed_workers": nil, "explained_runs": nil, "view_pages": nil, "dead_groups": nil,
		// Tested in drain_test.go and executions_test.go.
		"shed_after": nil, "payload_page": nil,
		// Enforced by packages reads and undelete, and not by the validation of a request.
		"explained_journals": nil,
		// Tested in pages_test.go, and in package fsm.
		"page_bytes": nil, "page_memory": nil, "hidden_rows": nil, "used_queues": nil,
		// Tested in queue_demand_test.go.
		"queue_demand": nil,
		// Tested in activity_tasks_test.go and package taskfigures.
		"task_window": nil, "task_names": nil, "task_rows": nil,
		// Tested in activity_throughput_test.go and package throughput.
		"throughput_window": nil, "throughput_sources": nil,
		"identity_share": nil,                   // see guard_pools_test.go
		"load_horizon":   nil, "load_work": nil, // see load_test.go
		// Tested in disk_reserve_test.go, and in packages node and datadir.
		"disk_reserve": nil,
		// Tested in gzip_test.go and package httpserver.
		"other_bytes": nil, "request_headers": nil, "slow_body": nil, "unread_answer": nil,
		"claim_bytes": {callEdge("max_bytes", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.MaxBytes = 32 << 20 }),
			claimOf(func(r *carillonv1.ClaimRequest) { r.MaxBytes = 32<<20 + 1 }))},
		"dead_letter_ids": {callEdge("execution_ids", (*testServer).PurgeDeadLetters, &carillonv1.PurgeDeadLettersRequest{ExecutionIds: ids(1000)},
			&carillonv1.PurgeDeadLettersRequest{ExecutionIds: ids(1001)})},
		"claim": {callEdge("max_executions", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.MaxExecutions = 1000 }),
			claimOf(func(r *carillonv1.ClaimRequest) { r.MaxExecutions = 1001 }))},
		"claim_prefetch": {callEdge("prefetch", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.Prefetch = 1 }),
			claimOf(func(r *carillonv1.ClaimRequest) { r.MaxExecutions, r.Prefetch = 2, 3 }))},
		"claim_queues": {
			callEdge("queues", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.Queues = strings.Split(chars(64), "") }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Queues = strings.Split(chars(65), "") })),
			callEdge("queues[1]", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.Queues = []string{"a", "b"} }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Queues = []string{"a", "\xff"} })),
		},
		"exchange": {
			callEdge("items", (*testServer).Exchange, exchangeOf(1000, 0), exchangeOf(1001, 0)),
			callEdge("claim.wait", (*testServer).Exchange, exchangeOf(0, 0), exchangeOf(0, time.Millisecond)),
		},
		"claim_weights": {
			callEdge("weights", (*testServer).Claim, weighing(map[string]uint32{"a": 1000, "b": 1}), weighing(map[string]uint32{"a": 1001})),
			callEdge("weights", (*testServer).Claim, weighing(nil), weighing(map[string]uint32{"a": 0})),
			callEdge("weights", (*testServer).Claim, weighing(map[string]uint32{"b": 2}), weighing(map[string]uint32{"c": 2})),
			callEdge("weights", (*testServer).Claim, weighing(map[string]uint32{"a": 2, "b": 2}), weighing(map[string]uint32{"a": 2, "b": 2, "c": 2})),
		},
		"wait": {
			callEdge("wait", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.Wait = durationpb.New(time.Minute) }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Wait = durationpb.New(time.Minute + time.Millisecond) })),
			callEdge("wait", (*testServer).Claim, claimOf(func(r *carillonv1.ClaimRequest) { r.Wait = durationpb.New(0) }),
				claimOf(func(r *carillonv1.ClaimRequest) { r.Wait = durationpb.New(-1) })),
		},
		"staleness": {stalenessEdge(time.Millisecond, 0), stalenessEdge(24*time.Hour, 24*time.Hour+time.Millisecond)},
		"backfill": {
			backfillEdge(bound.MaxBackfill, carillonv1.Overlap_OVERLAP_ALLOW), backfillEdge(bound.MaxBackfillInTurn, carillonv1.Overlap_OVERLAP_QUEUE_ALL),
		},
		"page_size": {
			callEdge("page_size", (*testServer).ListJobs, &carillonv1.ListJobsRequest{PageSize: 1000}, &carillonv1.ListJobsRequest{PageSize: 1001}),
			callEdge("page_size", (*testServer).ListZoneChanges, &carillonv1.ListZoneChangesRequest{PageSize: 1000}, &carillonv1.ListZoneChangesRequest{PageSize: 1001}),
			callEdge("page_size", (*testServer).ListJobs, &carillonv1.ListJobsRequest{PageSize: 0}, &carillonv1.ListJobsRequest{PageSize: -1}),
		},
		"top_tenants": {
			callEdge("top_tenants", (*testServer).GetCluster, &carillonv1.GetClusterRequest{TopTenants: 100}, &carillonv1.GetClusterRequest{TopTenants: 101}),
		},
		"top_hot": {
			callEdge("top_hot", (*testServer).GetCluster, &carillonv1.GetClusterRequest{TopHot: 100}, &carillonv1.GetClusterRequest{TopHot: 101}),
		},
	}
}

// Each limit holds at its edge: accepted up to it, refused beyond it with the field named.
func TestLimitsHoldAtTheirEdges(t *testing.T) {
	edges := limitEdges()
	var all []limits.Limit
	for _, section := range limits.Table {
		all = append(all, section.Limits...)
	}
	for _, l := range all {
		list, ok := edges[l.Name]
		if !ok {
			t.Errorf("limit %s has no test", l.Name)
		}
		delete(edges, l.Name)
		for i, e := range list {
			t.Run(fmt.Sprint(l.Name, i), func(t *testing.T) {
				s := newTestServer(t, newFakeBackend(4))
				if err := e.good(s); connect.CodeOf(err) == connect.CodeInvalidArgument {
					t.Errorf("at the limit: %v", err)
				}
				wantViolation(t, e.bad(s), e.field)
			})
		}
	}
	for name := range edges {
		t.Errorf("tested limit %s is not in the table", name)
	}
}

// wantViolation wants an invalid_argument whose first violation names the field.
func wantViolation(t *testing.T, err error, field string) {
	t.Helper()
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("got %v, want invalid_argument", err)
		return
	}
	for _, v := range violationsOf(t, err) {
		if v.Field == field {
			return
		}
	}
	t.Errorf("got %v, which does not name %q", err, field)
}

func violationsOf(t *testing.T, err error) (list []*carillonv1.FieldViolation) {
	t.Helper()
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) {
		t.Fatalf("%v is no Connect error", err)
	}
	for _, detail := range connectErr.Details() {
		value, err := connectproto.UnmarshalErrorDetail(detail)
		if err != nil {
			t.Fatal(err)
		}
		if v, ok := value.(*carillonv1.FieldViolation); ok {
			list = append(list, v)
		}
	}
	return list
}

func ruleUntil(t time.Time) *carillonv1.CreatePauseRuleRequest {
	return &carillonv1.CreatePauseRuleRequest{Rule: &carillonv1.PauseRule{Label: []string{"k"}, Until: timestamppb.New(t)}}
}

func weights(w uint32) []uint32 { return slices.Repeat([]uint32{w}, limits.MaxPriority+1) }

func sharing(s *carillonv1.PriorityShares) *carillonv1.CreateQueueRequest {
	return &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q", PriorityShares: s}}
}

// limited is a queue to create.
func limited(q *carillonv1.Queue) *carillonv1.CreateQueueRequest {
	q.Name = "q"
	return &carillonv1.CreateQueueRequest{Queue: q}
}

func starts(n uint32, per time.Duration) *carillonv1.Rate {
	return &carillonv1.Rate{Starts: n, Per: durationpb.New(per)}
}

func withQuota(pending, ready, bytes uint64) *carillonv1.CreateTenantRequest {
	return &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{
		Name: "t", MaxPendingJobs: pending, MaxReadyExecutions: ready, MaxStoredBytes: bytes,
	}}
}
