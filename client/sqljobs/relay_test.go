package sqljobs_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestRowsThatCommitOutOfOrderBecomeJobsAndRolledBackOnesDoNot(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.relay()
		if f.dialect == sqljobs.SQLite { // it has one writer at a time, so the order is arranged with ids
			f.exec(`INSERT INTO carillon_outbox (id, job) VALUES (2, '{"labels":{"test-name":"second"}}')`)
			f.awaitEmpty()
			f.exec(`INSERT INTO carillon_outbox (id, job) VALUES (1, '{"labels":{"test-name":"first"}}')`)
		} else {
			first := f.begin()
			f.must(f.jobs.Enqueue(f.Context(), first, named("first")))
			f.enqueue(named("second"))
			f.awaitEmpty()
			f.expectJobs("second")
			f.must(first.Commit())
		}
		third := f.begin()
		f.must(f.jobs.Enqueue(f.Context(), third, named("third")))
		f.must(third.Rollback())
		f.awaitEmpty()
		f.expectJobs("first", "second")
	})
}

func TestEachRowYieldsOneJobWhenOneOfThreeRelaysDiesAfterSending(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		jobs, names := numbered("job", 1200)
		f.enqueue(jobs...)
		f.freezeAfterSending()
		f.expectJobs(names[:500]...)
		f.relay()
		f.relay()
		f.awaitRows(500, sqljobs.Pending)
		f.expireClaims()
		f.awaitEmpty()
		f.expectJobs(names...)
	})
}

func TestARelayThatHasLostItsClaimChangesNothing(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.enqueue(named("slow"))
		thawFirst := f.freezeAfterSending()
		f.expireClaims()
		thawSecond := f.freezeAfterSending()
		thawFirst()
		if n := f.count("carillon_outbox WHERE claim IS NOT NULL AND create_before IS NOT NULL AND tries = 2"); n != 1 {
			f.Fatalf("the first relay changed the row of the second: %+v", f.rows(""))
		}
		thawSecond()
		f.awaitEmpty()
		f.expectJobs("slow")
	})
}

func TestBadRowsAreParkedWithTheirReasonsWhileOthersProceed(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		_, err := f.server().Client().Create(f.Context(), client.Job{ID: "taken", Labels: named("existing").Labels})
		f.must(err)
		bad := [][2]string{
			{`{"queue":`, "job is not valid JSON: unexpected end"},
			{``, "job is not valid JSON: unexpected end"},
			{`[]`, "job must be a JSON object"},
			{`{"qeue":"mail"}`, "qeue"},
			{`{"lease":"soon"}`, "lease"},
			{`{"payloadText":"\ud800"}`, "job is malformed"},
			{`{"\u0000` + strings.Repeat("é", 2000) + `":1}`, "job is malformed"},
			{`{"queue":"no spaces"}`, "queue"},
			{`{"payloadText":"` + strings.Repeat("x", 256<<10+1) + `"}`, "payload"},
			{`{}` + strings.Repeat(" ", 4<<20-1), "job has 4194305 bytes"},
			{`{"id":"taken","queue":"other"}`, "already_exists"},
		}
		if f.dialect == sqljobs.SQLite { // the others refuse the INSERT
			bad = append(bad, [2]string{"{\"payloadText\":\"\xff\"}", "not valid UTF-8"})
		}
		f.enqueue(named("before"))
		for _, row := range bad {
			f.insert(row[0])
		}
		for _, key := range []string{strings.Repeat("k", 129), "clé"} {
			f.exec("INSERT INTO carillon_outbox (job, idempotency_key) VALUES ('{}', '%s')", key)
			bad = append(bad, [2]string{key, "idempotency_key"})
		}
		const largest = `{"labels":{"test-name":"largest"}}`
		f.insert(largest + strings.Repeat(" ", 4<<20-len(largest)))
		f.enqueue(named("after"))
		f.relay()
		for i, row := range f.awaitRows(len(bad), sqljobs.Parked) {
			if !strings.Contains(row.Error, bad[i][1]) || len(row.Error) > 1<<10 || strings.Contains(row.Error, "proto:") {
				f.Errorf("%.40q was parked with %q, want %q", bad[i][0], row.Error, bad[i][1])
			}
		}
		if n := f.count("carillon_outbox WHERE create_before IS NOT NULL"); n > 0 {
			f.Errorf("%d refused rows keep their deadlines, so they could not be retried a day later", n)
		}
		f.expectJobs("existing", "before", "largest", "after")
	})
}

// refusal is the response of a server that fails a whole call.
func refusal(status int, code string) (*http.Response, error) {
	body := fmt.Sprintf(`{"code":%q,"message":"refused by the test"}`, code)
	return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestARowThatInvalidatesItsWholeBatchIsIsolated(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		// The interceptor counts the marker, which this row has many times.
		poison := named(strings.Repeat("test-name", 10))
		f.enqueue(named("a"), named("b"), poison, named("c"), named("d"))
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs > 10 {
				return refusal(http.StatusBadRequest, "invalid_argument")
			}
			return forward()
		})))
		f.awaitRows(1, sqljobs.Parked)
		f.expectJobs("a", "b", "c", "d")
	})
}

func TestARowWhoseReceiptHasExpiredIsAmbiguousAndUnsentRowsProceed(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		expiring, kept := named("expiring"), named("kept")
		expiring.Retention, kept.Schedule = time.Minute, client.After(1000*time.Hour)
		f.enqueue(expiring, kept)
		f.freezeAfterSending()
		f.enqueue(named("unsent"))
		runs := f.work()
		f.server().Advance(72 * time.Hour)
		expiring.IdempotencyKey, expiring.CreateBefore = f.rows("")[0].IdempotencyKey, f.server().Now()
		f.await("the receipt has expired", func() bool {
			f.server().Advance(time.Hour)
			_, err := f.server().Client().Create(f.Context(), expiring)
			return errors.Is(err, client.ErrCreateDeadline)
		})

		f.expireClaims()
		f.relay()
		row := f.awaitRows(1, sqljobs.Ambiguous)[0]
		f.server().Advance(time.Second)
		if runs("expiring") != 1 || runs("unsent") != 1 || !strings.Contains(row.Job, "expiring") || row.Error == "" {
			f.Fatalf("expiring ran %d times and unsent %d times; the ambiguous row is %+v", runs("expiring"), runs("unsent"), row)
		}

		_, err := f.outbox.Retry(f.Context(), row.ID)
		f.must(err)
		f.awaitEmpty()
		if f.server().Advance(time.Second); runs("expiring") != 2 {
			f.Errorf("after an operator's retry, the job has run %d times", runs("expiring"))
		}
	})
}

func TestAnOutageGivesNoDeadlineToUnsentRows(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		var isDown, isOver atomic.Bool
		var probes atomic.Int64
		jobs, names := numbered("job", 600)
		f.enqueue(jobs...)
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs > 0 {
				isDown.Store(true)
			}
			if !isDown.Load() || isOver.Load() {
				return forward()
			}
			if jobs == 0 {
				probes.Add(1)
			}
			return refusal(http.StatusInternalServerError, "internal")
		})))
		f.await("the relay probes", func() bool { return probes.Load() >= 3 })
		if n := f.count("carillon_outbox WHERE create_before IS NOT NULL"); n != 500 {
			f.Fatalf("%d rows have a deadline, want one batch", n)
		}
		f.server().Advance(48 * time.Hour)
		isOver.Store(true)
		f.awaitRows(500, sqljobs.Ambiguous)
		f.expectJobs(names[500:]...)
	})
}

func TestRowsSurviveDaysOfRefusedCredentials(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		var isOver atomic.Bool
		f.enqueue(named("patient"))
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs > 0 && !isOver.Load() {
				return refusal(http.StatusUnauthorized, "unauthenticated")
			}
			return forward()
		})))
		f.await("the row has failed", func() bool { return f.count("carillon_outbox WHERE error IS NOT NULL") == 1 })
		f.server().Advance(72 * time.Hour)
		tries := f.rows("")[0].Tries // a try that is under way may have read the clock before
		f.await("the row has failed again", func() bool { return f.rows("")[0].Tries > tries+1 })
		isOver.Store(true)
		f.awaitEmpty()
		f.expectJobs("patient")
	})
}

func TestRowsOverAQuotaBackOffWithoutDelayingOthers(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		api := f.server().Client()
		_, err := api.CreateTenant(f.Context(), &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "full", MaxPendingJobs: 1}})
		f.must(err)
		f.await("the quota is full", func() bool {
			_, err := api.Create(f.Context(), client.Job{Tenant: "full"})
			return errors.Is(err, client.ErrOverloaded)
		})
		f.enqueue(slices.Repeat([]client.Job{{Tenant: "full"}}, 1100)...)
		f.enqueue(named("unrelated"))
		_, stop := f.relay()
		f.await("the unrelated row is gone", func() bool { return f.count("carillon_outbox WHERE job LIKE '%unrelated%'") == 0 })
		stop()
		f.expectJobs("unrelated")
		if n := f.count("carillon_outbox WHERE state = 'pending' AND next_try > 0 AND error LIKE '%resource_exhausted%'"); n < 1000 {
			f.Errorf("only %d rows are postponed with the reason; the first is %+v", n, f.rows("")[0])
		}
		if n := f.count("carillon_outbox WHERE create_before IS NOT NULL"); n > 0 {
			f.Errorf("%d rows keep a deadline, although their jobs are known not to exist", n)
		}
	})
}

func TestOnlyTheClaimThatSetADeadlineClearsIt(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.enqueue(named("sent"))
		f.freezeAfterSending()
		f.expireClaims()
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs > 0 {
				return refusal(http.StatusUnauthorized, "unauthenticated")
			}
			return forward()
		})))
		f.await("the row has failed", func() bool { return f.count("carillon_outbox WHERE error IS NOT NULL") == 1 })
		if f.count("carillon_outbox WHERE create_before IS NOT NULL") != 1 {
			f.Error("a refusal cleared the deadline of an earlier try")
		}
	})
}

func TestARefusalAfterALostResponseKeepsTheDeadline(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		var tries atomic.Int64
		f.enqueue(named("sent"))
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs == 0 {
				return forward()
			}
			if tries.Add(1) > 1 {
				return refusal(http.StatusUnauthorized, "unauthenticated")
			}
			if res, err := forward(); err == nil {
				res.Body.Close()
			}
			return nil, io.ErrUnexpectedEOF
		})))
		f.await("the row has failed", func() bool { return f.count("carillon_outbox WHERE error LIKE '%unauthenticated%'") == 1 })
		if f.count("carillon_outbox WHERE create_before IS NOT NULL") != 1 {
			f.Error("the deadline was cleared, although the first try created the job")
		}
	})
}

func TestBatchesHaveAtMost500RowsOr4MiB(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		small, _ := numbered("small", 501)
		f.enqueue(small...)
		var mu sync.Mutex
		var sizes []int
		option := client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			mu.Lock()
			defer mu.Unlock()
			if jobs > 0 {
				sizes = append(sizes, jobs)
			}
			return forward()
		}))
		_, stop := f.relay(option)
		f.awaitEmpty()
		stop()
		const job = `{"labels":{"test-name":"large"}}`
		for range 5 {
			f.insert(job + strings.Repeat(" ", 1<<20-len(job)))
		}
		_, stop = f.relay(option)
		f.awaitEmpty()
		if stop(); !slices.Equal(sizes, []int{500, 1, 4, 1}) {
			f.Errorf("the batches had %v rows", sizes)
		}
	})
}

func TestRetriesAreNotStarvedByNewRows(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.enqueue(named("retry"))
		f.exec("UPDATE carillon_outbox SET next_try = 1")
		f.exec("INSERT INTO carillon_outbox (job) VALUES ('{}')%s", strings.Repeat(", ('{}')", 2000))
		var leftThen atomic.Int64
		f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
			if jobs > 0 {
				var left int64
				_ = f.db.QueryRow("SELECT COUNT(*) FROM carillon_outbox WHERE claim IS NULL").Scan(&left) // a failure leaves 0
				leftThen.Store(left)
			}
			return forward()
		})))
		if f.awaitEmpty(); leftThen.Load() == 0 {
			f.Error("the retry was sent only after all new rows")
		}
	})
}

func TestASequenceIsCreatedInOrderByConcurrentRelays(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		jobs, names := numbered("step", 30)
		f.enqueueInSequence("account", jobs...)
		var created atomic.Int64
		for range 3 {
			f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
				if jobs > 0 {
					var claimed string
					err := f.db.QueryRow("SELECT job FROM carillon_outbox WHERE claim IS NOT NULL ORDER BY id DESC").Scan(&claimed)
					if next := names[(created.Add(1)-1)%30]; err != nil || jobs > 1 || !strings.Contains(claimed, next) {
						f.Errorf("%d jobs were sent, the last being %s (%v); want only %s", jobs, claimed, err, next)
					}
				}
				return forward()
			})))
		}
		f.awaitEmpty()
		f.expectJobs(names...)
	})
}

func TestAParkedRowHoldsBackOnlyItsOwnSequence(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.exec("INSERT INTO carillon_outbox (job, sequence_key) VALUES ('oops', 'long'), ('oops', 'short')")
		followers, _ := numbered("follower", 1100)
		f.enqueueInSequence("long", followers...)
		f.enqueueInSequence("short", named("last"))
		f.enqueueInSequence("LONG", named("other case"))
		f.exec(`INSERT INTO carillon_outbox (job, sequence_key) VALUES ('oops', ''), ('{"labels":{"test-name":"empty key"}}', '')`)
		f.relay()
		f.await("all rows have been seen", func() bool { return f.count("carillon_outbox WHERE state = 'pending'") == 0 })
		f.expectJobs("other case", "empty key")
		if n := len(f.rows(sqljobs.Waiting)); n != 1101 {
			f.Fatalf("%d rows are waiting", n)
		}
		_, err := f.outbox.Discard(f.Context(), f.rows(sqljobs.Parked)[1].ID)
		f.must(err)
		f.await("the short sequence has ended", func() bool { return f.count("carillon_outbox WHERE sequence_key = 'short'") == 0 })
		f.expectJobs("other case", "empty key", "last")
	})
}

func TestASequenceProceedsAfterItsHeadIsDeletedByHand(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.exec("INSERT INTO carillon_outbox (job, sequence_key) VALUES ('oops', 'a')")
		f.enqueueInSequence("a", named("next"))
		_, stop := f.relay()
		f.await("the head is parked", func() bool { return len(f.rows(sqljobs.Parked)) == 1 })
		stop()
		f.exec("DELETE FROM carillon_outbox WHERE state = 'parked'")
		f.relay()
		f.awaitEmpty()
		f.expectJobs("next")
	})
}

func TestRetryAndDiscardChangeAllRowsOrNone(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.insert("oops")
		_, stop := f.relay()
		parked := f.awaitRows(1, sqljobs.Parked)[0].ID
		stop()
		f.enqueue(named("claimed"))
		thaw := f.freezeAfterSending()
		claimed := f.rows(sqljobs.Pending)[0].ID
		for other, want := range map[int64]error{claimed: client.ErrFailedPrecondition, 99: client.ErrNotFound} {
			_, retryErr := f.outbox.Retry(f.Context(), parked, other)
			_, discardErr := f.outbox.Discard(f.Context(), parked, other)
			if !errors.Is(retryErr, want) || !errors.Is(discardErr, want) || len(f.rows(sqljobs.Parked)) != 1 {
				f.Errorf("with row %d: %v and %v, want %v", other, retryErr, discardErr, want)
			}
		}
		thaw()
		f.exec(`UPDATE carillon_outbox SET job = '{"labels":{"test-name":"corrected"}}' WHERE id = %d`, parked)
		f.server().Advance(72 * time.Hour)
		if n, err := f.outbox.Retry(f.Context(), parked, parked); n != 1 || err != nil {
			f.Fatalf("retried %d rows: %v", n, err)
		}
		f.relay()
		f.awaitEmpty()
		f.expectJobs("claimed", "corrected")
	})
}

func TestARelayOutlastsAFailingDatabase(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.enqueue(named("before"))
		r, _ := f.relay()
		f.awaitEmpty()
		f.exec("ALTER TABLE carillon_outbox RENAME TO moved")
		f.exec(`INSERT INTO moved (job) VALUES ('{"labels":{"test-name":"during"}}')`)
		if got := f.scrape(r); got["carillon_outbox_database_up"] != 0 {
			f.Errorf("without the table, the metrics are %v", got)
		}
		second := f.jobs.NewRelay(f.db, f.server().Client(), sqljobs.RelayConfig{})
		if err := second.Run(f.Context()); err == nil || !strings.Contains(err.Error(), "carillon outbox schema") {
			f.Errorf("a relay that starts without the table returned %v", err)
		}
		f.exec("ALTER TABLE moved RENAME TO carillon_outbox")
		f.awaitEmpty()
		f.expectJobs("before", "during")
	})
}

// scrape returns a relay's metrics by name, followed by the value of any label.
func (f *fixture) scrape(r *sqljobs.Relay) map[string]float64 {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(r.Collectors()...)
	families, err := registry.Gather()
	f.must(err)
	values := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			name := family.GetName()
			for _, label := range m.GetLabel() {
				name += " " + label.GetValue()
			}
			values[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return values
}

func TestMetricsReportLagAndParkedAndRelayedRows(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.insert("oops")
		f.enqueue(named("a"), named("b"))
		r, stop := f.relay()
		f.awaitRows(1, sqljobs.Parked)
		stop()
		if lag := f.scrape(r)["carillon_outbox_lag_seconds"]; lag != 0 {
			f.Errorf("the lag is %v without a pending row", lag)
		}
		f.enqueue(named("old"))
		f.exec("UPDATE carillon_outbox SET created_at = created_at - 3600000")
		got := f.scrape(r)
		if lag := got["carillon_outbox_lag_seconds"]; lag < 3600 || lag > 4000 || got["carillon_outbox_relayed_total"] != 2 ||
			got["carillon_outbox_rows parked"] != 1 || got["carillon_outbox_rows pending"] != 1 || got["carillon_outbox_database_up"] != 1 {
			f.Errorf("the metrics are %v", got)
		}
	})
}

func TestRowsOfEmptyStepsAreParkedWithoutBeingSent(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		for range 4 {
			f.insert(`{"steps":[{}` + strings.Repeat(",{}", 1_300_000) + `]}`)
		}
		f.enqueue(named("valid"))
		f.relay()
		if reason := f.awaitRows(4, sqljobs.Parked)[0].Error; reason != "steps may have at most 100 entries" {
			f.Errorf("the reason is %q", reason)
		}
		f.expectJobs("valid")
	})
}
