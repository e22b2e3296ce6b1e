package sqljobs_test

import (
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

var recordTables = flag.String("record-tables", "", "first record this version's tables in `directory`; see docs/reference/compatibility.md")

// releasedTables are the tables as a release created and filled them.
type releasedTables struct {
	// Statements create the tables and insert their rows.
	Statements []string `json:"statements"`
	// Rows is the outbox as the release listed it.
	Rows []sqljobs.Row `json:"rows"`
	// ServerTime is the virtual clock, to which the rows' deadlines refer.
	ServerTime time.Time `json:"serverTime"`
}

// releasedResults are the results in carillon_once, by execution id.
var releasedResults = map[string][]byte{"binary": {0xff, 0, 1}, "json": []byte(`{"größe":1}`), "none": nil}

func TestReleasedTablesOpenWholeAndTheirWorkContinues(t *testing.T) {
	dirs := "../../integration/compat/testdata/*"
	if *recordTables != "" {
		dirs = *recordTables
		onEachDatabase(t, func(f *fixture) { f.saveTables(tablesFile(dirs, f.dialect)) })
	}
	for _, dialect := range dialects {
		files, _ := filepath.Glob(tablesFile(dirs, dialect))
		if len(files) == 0 {
			t.Errorf("no tables are recorded for %s", dialect)
		}
		for _, file := range files {
			t.Run(filepath.Base(filepath.Dir(file)), func(t *testing.T) {
				onDatabases(t, []sqljobs.Dialect{dialect}, func(f *fixture) {
					f.loadTables(file)
					f.continueOutbox()
					f.continueOnce()
					f.must(f.jobs.CreateTables(f.Context(), f.db)) // last, because an upgrade must not depend on it
				})
			})
		}
	}
}

func tablesFile(dir string, dialect sqljobs.Dialect) string {
	return filepath.Join(dir, "tables-"+string(dialect)+".json")
}

func (f *fixture) loadTables(file string) {
	text, err := os.ReadFile(file)
	f.must(err)
	var released releasedTables
	f.must(json.Unmarshal(text, &released))
	for _, statement := range append([]string{"DROP TABLE carillon_outbox", "DROP TABLE carillon_once"}, released.Statements...) {
		f.exec("%s", statement)
	}
	if got := f.rows(""); !slices.Equal(got, released.Rows) {
		f.Fatalf("the outbox has\n%+v\nwant\n%+v", got, released.Rows)
	}
	f.server().Advance(released.ServerTime.Sub(f.server().Now()))
	f.exec("UPDATE carillon_outbox SET next_try = 1 WHERE next_try > 0") // The recording machine's clock may have been ahead.
}

func (f *fixture) continueOutbox() {
	// The server had created this job when the release's relay died.
	claimed := named("claimed")
	f.must(f.db.QueryRow("SELECT idempotency_key FROM carillon_outbox WHERE claim IS NOT NULL").Scan(&claimed.IdempotencyKey))
	_, err := f.server().Client().Create(f.Context(), claimed)
	f.must(err)
	f.enqueue(named("added"))
	f.relay()
	f.await("only the rows that need an operator are left", func() bool { return f.count("carillon_outbox") == 3 })
	relayed := []string{"postponed", "claimed", "new", "added"}
	f.expectJobs(relayed...)

	_, err = f.outbox.Retry(f.Context(), f.rows(sqljobs.Ambiguous)[0].ID)
	f.must(err)
	_, err = f.outbox.Discard(f.Context(), f.rows(sqljobs.Parked)[0].ID)
	f.must(err)
	f.awaitEmpty()
	f.expectJobs(append(relayed, "ambiguous", "waiting")...)
}

func (f *fixture) continueOnce() {
	effect := f.effect([]byte("repeated"), nil)
	for id, want := range releasedResults {
		if got, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: id}, effect); err != nil || !slices.Equal(got, want) {
			f.Errorf("execution %s got %q and %v, want %q", id, got, err, want)
		}
	}
	if got, err := f.jobs.OnceKey(f.Context(), f.db, &client.Execution{ID: "other"}, "refund/42", effect); err != nil || string(got) != "refunded" {
		f.Errorf("the business key got %q and %v", got, err)
	}
	if _, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "unfinished"}, effect); !strings.Contains(fmt.Sprint(err), "did not finish") {
		f.Errorf("the unfinished record got %v", err)
	}
	f.expectEffects(0)
	_, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "added"}, effect)
	f.must(err)
	f.expectEffects(1)
}

func (f *fixture) saveTables(file string) {
	f.fillOnce()
	f.fillOutbox()
	// No row has been deleted, so the outbox generates the same ids again.
	outbox := f.dump("carillon_outbox", "job, idempotency_key, sequence_key, state, claim, tries, next_try, create_before, error, created_at")
	statements := slices.Concat(f.jobs.Schema(), outbox, f.dump("carillon_once", "id, fencing, result, created_at"))
	text, err := json.MarshalIndent(releasedTables{statements, f.rows(""), f.server().Now()}, "", " ")
	f.must(err)
	f.must(os.WriteFile(file, append(text, '\n'), 0o644))
}

// fillOutbox has relays leave a row in each state. A job is named after the state of its row.
func (f *fixture) fillOutbox() {
	relayUntil := func(rows int, condition string, options ...client.Option) {
		_, stop := f.relay(options...)
		f.await(condition, func() bool { return f.count("carillon_outbox WHERE "+condition) == rows })
		stop()
	}
	failing := client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
		if jobs == 0 {
			return forward()
		}
		return refusal(http.StatusInternalServerError, "internal")
	}))
	const isPostponed = "state = 'pending' AND error IS NOT NULL"
	f.enqueue(named("ambiguous"))
	relayUntil(1, isPostponed, failing)
	f.server().Advance(24 * time.Hour)
	parked := named("parked")
	parked.Schedule = client.Cron("", "61 * * * *")
	f.enqueueInSequence("größe", parked, named("waiting"))
	relayUntil(3, "state <> 'pending'")
	f.enqueue(named("postponed"))
	relayUntil(1, isPostponed, failing)
	f.exec("UPDATE carillon_outbox SET next_try = next_try + 3600000 WHERE " + isPostponed) // to keep it out of the next claim
	f.enqueue(named("claimed"))
	f.freezeAfterSending()
	unsent := named("new")
	unsent.IdempotencyKey, unsent.SequenceKey = "order-17", "account-1"
	f.enqueue(unsent)
}

func (f *fixture) fillOnce() {
	for id, result := range releasedResults {
		_, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: id, FencingNumber: 7}, f.effect(result, nil))
		f.must(err)
	}
	_, err := f.jobs.OnceKey(f.Context(), f.db, &client.Execution{ID: "keyed"}, "refund/42", f.effect([]byte("refunded"), nil))
	f.must(err)
	// This fails, and leaves its record unfinished.
	_, _ = f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "unfinished"}, func(tx *sql.Tx) ([]byte, error) { return nil, tx.Commit() })
}

// dump returns an INSERT for each row of a table. The database quotes the values.
func (f *fixture) dump(table, columns string) (inserts []string) {
	var literals []string
	for column := range strings.SplitSeq(columns, ", ") {
		literal := "QUOTE(" + column + ")"
		if f.dialect == sqljobs.PostgreSQL {
			literal = "quote_nullable(" + column + ")"
		} else if f.dialect == sqljobs.MySQL && column == "result" {
			literal = "COALESCE(CONCAT('0x', HEX(result)), 'NULL')"
		}
		literals = append(literals, literal)
	}
	rows, err := f.db.Query("SELECT CONCAT_WS(', ', " + strings.Join(literals, ", ") + ") FROM " + table + " ORDER BY id")
	f.must(err)
	defer rows.Close()
	for rows.Next() {
		var values string
		f.must(rows.Scan(&values))
		inserts = append(inserts, fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", table, columns, values))
	}
	f.must(rows.Err())
	return inserts
}
