package sqljobs_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAJobKeepsItsFieldsKeyAndTraceAndItsDelayCountsFromAcceptance(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{0xab}, SpanID: trace.SpanID{1}})
		job := named("naïve 🔔 ' ?")
		job.Payload, job.IdempotencyKey, job.Schedule = []byte{0, 0xff}, "order-42", client.After(time.Hour)
		for range 2 {
			tx := f.begin()
			f.must(errors.Join(f.jobs.Enqueue(trace.ContextWithSpanContext(f.Context(), span), tx, job), tx.Commit()))
		}
		f.server().Advance(72 * time.Hour)
		f.relay()
		f.awaitEmpty()
		receipt, err := f.server().Client().Create(f.Context(), job)
		f.must(err)
		f.expectJobs("naïve 🔔 ' ?")
		stored, err := f.server().Client().GetJob(f.Context(), &carillonv1.GetJobRequest{Id: receipt.ID})
		f.must(err)
		if !strings.Contains(stored.GetHeaders()["traceparent"], span.TraceID().String()) || string(stored.GetPayload()) != "\x00\xff" ||
			!receipt.NextTime.Equal(f.server().Now().Add(time.Hour)) {
			f.Errorf("the job is %v", stored)
		}
	})
}

func pairs(n int) map[string]string {
	m := map[string]string{}
	for i := range n {
		m[fmt.Sprint("k", i)] = "v"
	}
	return m
}

// headersOf returns four headers with a total size.
func headersOf(size int) map[string]string {
	value := strings.Repeat("x", 4095)
	return map[string]string{"a": value, "b": value, "c": value, "d": strings.Repeat("x", size-3*4096-1)}
}

func TestAPayloadAboveTheDefaultLimitIsRefusedUnlessTheLimitIsRaised(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, tx, large := f.Context(), f.begin(), client.Job{Payload: make([]byte, 256<<10+1)}
		if err := f.jobs.Enqueue(ctx, tx, large); !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "WithMaxPayloadBytes") {
			f.Errorf("Enqueue returned %v", err)
		}
		f.must(errors.Join(f.jobs.WithMaxPayloadBytes(1<<20).Enqueue(ctx, tx, large), tx.Commit()))
		if rows := f.count("carillon_outbox"); rows != 1 {
			f.Errorf("there are %d rows, want 1", rows)
		}
	})
}

// The tests of the other SDKs read the same file. A case has the field that an error names, a valid job, and a similar invalid one.
func TestEnqueueAgreesWithTheServerOnOptionsAndSteps(t *testing.T) {
	onDatabases(t, []sqljobs.Dialect{sqljobs.SQLite}, func(f *fixture) {
		text, err := os.ReadFile("testdata/limits.json")
		f.must(err)
		var cases [][3]json.RawMessage
		f.must(json.Unmarshal(text, &cases))
		for _, c := range cases {
			for i, want := range []error{nil, client.ErrInvalid} {
				job := new(carillonv1.JobSpec)
				f.must(protojson.Unmarshal(c[i+1], job))
				err := sqljobs.CheckJob(job, 256<<10)
				_, serverErr := f.server().Client().CreateJob(f.Context(), job)
				namesField := err != nil && strings.Contains(err.Error(), strings.Trim(string(c[0]), `"`))
				if !errors.Is(serverErr, want) || want == nil && err != nil || want != nil && !namesField {
					f.Errorf("%s: the check returned %v and the server %v, want %v", c[i+1], err, serverErr, want)
				}
			}
		}
	})
}

func TestEnqueueAgreesWithTheServerAtEachLimit(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	onEachDatabase(t, func(f *fixture) {
		tx := f.begin()
		defer tx.Rollback()
		for field, jobs := range map[string][2]client.Job{
			"id":               {{ID: text(128)}, {ID: text(129)}},
			"queue":            {{Queue: "aZ0._:@+{}-"}, {Queue: "a b"}},
			"tenant":           {{Tenant: "e"}, {Tenant: "é"}},
			"idempotency_key":  {{IdempotencyKey: text(128)}, {IdempotencyKey: text(129)}},
			"fairness_key":     {{FairnessKey: text(128)}, {FairnessKey: text(129)}},
			"priority":         {{Priority: new(uint32(9))}, {Priority: new(uint32(10))}},
			"max_attempts":     {{Retry: &client.RetryPolicy{MaxAttempts: 1000}}, {Retry: &client.RetryPolicy{MaxAttempts: 1001}}},
			"labels":           {{Labels: pairs(64)}, {Labels: pairs(65)}},
			"headers":          {{Headers: pairs(64)}, {Headers: pairs(65)}},
			"lease":            {{Lease: time.Second}, {Lease: 999 * time.Millisecond}},
			"attempt_timeout":  {{AttemptTimeout: time.Second}, {AttemptTimeout: -time.Second}},
			"retention":        {{Retention: time.Minute}, {Retention: 59 * time.Second}},
			"interval":         {{Schedule: client.Every(time.Second)}, {Schedule: client.Every(time.Millisecond)}},
			"unique_key":       {{UniqueKey: "a"}, {UniqueKey: "a", ID: "b"}},
			"debounce_key":     {{DebounceKey: "a"}, {DebounceKey: "a", UniqueKey: "b"}},
			"sequence_key":     {{SequenceKey: text(128)}, {SequenceKey: text(129)}},
			"one-shot":         {{SequenceKey: "a"}, {SequenceKey: "a", Schedule: client.Every(time.Hour)}},
			"unique_key has":   {{UniqueKey: text(128)}, {UniqueKey: text(129)}},
			"debounce_key has": {{DebounceKey: text(128)}, {DebounceKey: text(129)}},
			`labels["k"]`:      {{Labels: map[string]string{"k": text(256)}}, {Labels: map[string]string{"k": text(257)}}},
			`labels["x`:        {{Labels: map[string]string{text(63): ""}}, {Labels: map[string]string{text(64): ""}}},
			`headers["k"]`:     {{Headers: map[string]string{"k": text(4096)}}, {Headers: map[string]string{"k": text(4097)}}},
			"headers has":      {{Headers: headersOf(16 << 10)}, {Headers: headersOf(16<<10 + 1)}},
			"payload has":      {{Payload: make([]byte, 256<<10)}, {Payload: make([]byte, 256<<10+1)}},
			"UTF-8":            {{PayloadRef: "é"}, {PayloadRef: "\xff"}},
		} {
			for i, want := range []error{nil, client.ErrInvalid} {
				_, serverErr := f.server().Client().Create(f.Context(), jobs[i])
				err := f.jobs.Enqueue(f.Context(), tx, jobs[i])
				if !errors.Is(serverErr, want) || !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), field) {
					f.Errorf("%s: Enqueue returned %v and the server %v, want %v", field, err, serverErr, want)
				}
			}
		}
	})
}

func TestAnInvalidJobInsertsNothingAndLeavesTheTransactionUsable(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, tx := f.Context(), f.begin()
		f.jobs = f.jobs.WithMaxPayloadBytes(1 << 20)
		steps := []client.Step{{Name: "a", Payload: []byte("abc")}}
		for want, err := range map[string]error{
			"jobs[1]":                   f.jobs.EnqueueBatch(ctx, tx, []client.Job{{}, {Queue: "a b"}}),
			"payload has 1048577":       f.jobs.Enqueue(ctx, tx, client.Job{Payload: make([]byte, 1<<20+1)}),
			"steps[0].payload has 3":    f.jobs.WithMaxPayloadBytes(2).Enqueue(ctx, tx, client.Job{Steps: steps}),
			"of the steps, has 1048577": f.jobs.Enqueue(ctx, tx, client.Job{Payload: make([]byte, 1<<20-2), Steps: steps}),
			"payload_ref has":           f.jobs.Enqueue(ctx, tx, client.Job{PayloadRef: strings.Repeat("x", 4<<20)}),
			"create_before":             f.jobs.Enqueue(ctx, tx, client.Job{CreateBefore: time.Now()}),
			"sequence_key differs":      f.jobs.EnqueueInSequence(ctx, tx, "a", client.Job{SequenceKey: "b"}),
			"sequence_key has 256":      f.jobs.EnqueueInSequence(ctx, tx, strings.Repeat("x", 256), client.Job{}),
			"sequence_key must be ":     f.jobs.EnqueueInSequence(ctx, tx, "", client.Job{}),
		} {
			if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), want) {
				f.Errorf("got %v, want %q", err, want)
			}
		}
		large := client.Job{Payload: make([]byte, 1<<20)}
		f.must(f.jobs.EnqueueInSequence(ctx, tx, strings.Repeat("x", 255), large, large, large))
		f.must(f.jobs.EnqueueBatch(ctx, tx, nil))
		f.must(tx.Commit())
		if rows := f.rows(sqljobs.Pending); len(rows) != 3 || len(rows[0].Job) != 4096 || time.Since(rows[0].CreateTime).Abs() > 10*time.Minute {
			f.Errorf("the outbox has %+.100v", rows)
		}
	})
}
