package sqljobs_test

import (
	"os"
	"regexp"
	"testing"
	"time"
)

// Package integration/examples tests the guide's Go code.
func TestTheGuidesStatementsCreateJobs(t *testing.T) {
	guide, err := os.ReadFile("../../docs/guides/transactions.md")
	blocks := regexp.MustCompile("(?ms)^```sql\n(.*?)^```$").FindAllSubmatch(guide, -1)
	if len(blocks) != 3 {
		t.Fatalf("the guide has %d blocks of SQL: %v", len(blocks), err)
	}
	onEachDatabase(t, func(f *fixture) {
		for _, block := range blocks {
			f.exec("%s", block[1])
		}
		f.relay()
		f.awaitEmpty()
		f.expectJobs("", "", "")
	})
}

func TestAnIdempotencyKeyKeepsARestoredRowFromRunningAgainWhileItsJobIsRetained(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		keyed, retained := named("keyed"), named("retained")
		keyed.IdempotencyKey, keyed.Retention = "invoice/42", time.Minute
		retained.IdempotencyKey, retained.Retention = "invoice/43", 7*24*time.Hour
		f.enqueue(named("plain"), keyed, retained)
		f.exec("CREATE TABLE saved AS SELECT job, idempotency_key FROM carillon_outbox")
		runs := f.work()
		for _, step := range []struct {
			want     [3]int
			thenWait time.Duration
		}{{[3]int{1, 1, 1}, 23 * time.Hour}, {[3]int{2, 1, 1}, 48 * time.Hour}, {[3]int{3, 2, 1}, time.Second}} {
			_, stop := f.relay()
			f.awaitEmpty()
			stop()
			f.server().Advance(step.thenWait)
			if got := [3]int{runs("plain"), runs("keyed"), runs("retained")}; got != step.want {
				f.Fatalf("the jobs ran %d times, want %d", got, step.want)
			}
			f.exec("INSERT INTO carillon_outbox (job, idempotency_key) SELECT job, idempotency_key FROM saved")
		}
	})
}
