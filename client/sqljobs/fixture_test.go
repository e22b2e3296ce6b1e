package sqljobs_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// dialects are the databases that the tests run on. The build tag "databases" replaces SQLite with the others.
var dialects = []sqljobs.Dialect{sqljobs.SQLite}

func TestMain(m *testing.M) {
	defer testdb.Stop()
	m.Run()
}

// fixture is an empty database with the tables, and a server with a virtual clock.
type fixture struct {
	*testing.T
	dialect sqljobs.Dialect
	db      *sql.DB
	url     string
	// log has the output of relays and of the default logger.
	log    syncedLog
	jobs   *sqljobs.Jobs
	outbox *sqljobs.Outbox
	server func() *clienttest.Server
}

type syncedLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *syncedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *syncedLog) count(words string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Count(l.text.Bytes(), []byte(words))
}

func onEachDatabase(t *testing.T, test func(*fixture)) { onDatabases(t, dialects, test) }

// onDatabases runs a test on those of dialects that it applies to.
func onDatabases(t *testing.T, applicable []sqljobs.Dialect, test func(*fixture)) {
	for _, dialect := range dialects {
		if !slices.Contains(applicable, dialect) {
			continue
		}
		t.Run(string(dialect), func(t *testing.T) {
			f := &fixture{T: t, dialect: dialect, jobs: sqljobs.New(dialect)}
			f.db, f.url = testdb.New(t, string(dialect))
			defer log.SetOutput(log.Writer())
			log.SetOutput(&f.log)
			f.server = sync.OnceValue(func() *clienttest.Server { return clienttest.Start(t) })
			f.must(f.jobs.CreateTables(t.Context(), f.db))
			var err error
			f.outbox, err = f.jobs.Outbox(t.Context(), f.db)
			f.must(err)
			test(f)
		})
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) exec(format string, args ...any) {
	f.Helper()
	_, err := f.db.Exec(fmt.Sprintf(format, args...))
	f.must(err)
}

func (f *fixture) count(from string) (n int) {
	f.Helper()
	f.must(f.db.QueryRow("SELECT COUNT(*) FROM " + from).Scan(&n))
	return n
}

func (f *fixture) begin() *sql.Tx {
	f.Helper()
	tx, err := f.db.BeginTx(f.Context(), nil)
	f.must(err)
	return tx
}

// named returns a job that the tests recognize by its label.
func named(name string) client.Job {
	return client.Job{Queue: "mail", Payload: []byte(name), Labels: map[string]string{"test-name": name}}
}

func numbered(prefix string, n int) (jobs []client.Job, names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s%04d", prefix, i))
		jobs = append(jobs, named(names[i]))
	}
	return jobs, names
}

func (f *fixture) enqueue(jobs ...client.Job) {
	f.Helper()
	tx := f.begin()
	f.must(errors.Join(f.jobs.EnqueueBatch(f.Context(), tx, jobs), tx.Commit()))
}

func (f *fixture) enqueueInSequence(key string, jobs ...client.Job) {
	f.Helper()
	tx := f.begin()
	f.must(errors.Join(f.jobs.EnqueueInSequence(f.Context(), tx, key, jobs...), tx.Commit()))
}

// insert adds a row as a program without this package would.
func (f *fixture) insert(job string) {
	f.Helper()
	placeholder := "?"
	if f.dialect == sqljobs.PostgreSQL {
		placeholder = "$1"
	}
	_, err := f.db.Exec("INSERT INTO carillon_outbox (job) VALUES ("+placeholder+")", job)
	f.must(err)
}

func (f *fixture) rows(state sqljobs.State) []sqljobs.Row {
	f.Helper()
	rows, err := f.outbox.List(f.Context(), state, 0)
	f.must(err)
	return rows
}

// expireClaims has the effect of a minute on the database's clock.
func (f *fixture) expireClaims() {
	f.exec("UPDATE carillon_outbox SET next_try = 1 WHERE claim IS NOT NULL")
}

func (f *fixture) await(what string, done func() bool) {
	f.Helper()
	if !testwait.Within(time.Minute).Poll(done) {
		rows := f.rows("")
		f.Fatalf("timed out waiting until %s; the outbox has %d rows: %+.200v", what, len(rows), rows[:min(5, len(rows))])
	}
}

// awaitRows waits until the outbox has n rows, all in the given state.
func (f *fixture) awaitRows(n int, state sqljobs.State) []sqljobs.Row {
	f.Helper()
	f.await(fmt.Sprintf("only %d %s rows are left", n, state), func() bool {
		return f.count("carillon_outbox") == n && f.count("carillon_outbox WHERE state = '"+string(state)+"'") == n
	})
	return f.rows(state)
}

func (f *fixture) awaitEmpty() {
	f.Helper()
	f.awaitRows(0, sqljobs.Pending)
}

// expectJobs checks the names of the default tenant's jobs, in any order.
func (f *fixture) expectJobs(want ...string) {
	f.Helper()
	var got []string
	for job, err := range f.server().Client().ListJobs(f.Context(), &carillonv1.ListJobsRequest{PageSize: 1000}) {
		f.must(err)
		got = append(got, job.GetLabels()["test-name"])
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		f.Fatalf("the server has %d jobs, want %d:\n%.500s\n%.500s", len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// relay starts a relay. Calling stop, or the end of the test, stops it and waits for it.
func (f *fixture) relay(options ...client.Option) (r *sqljobs.Relay, stop func()) {
	config := sqljobs.RelayConfig{PollInterval: 10 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(io.MultiWriter(f.Output(), &f.log), nil))}
	r = f.jobs.NewRelay(f.db, f.server().NewClient(options...), config)
	ctx, cancel := context.WithCancel(f.Context())
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			f.Errorf("the relay failed: %v", err)
		}
	})
	f.Cleanup(stop)
	return r, stop
}

// interceptor sits between a relay and the server. It gets the number of named jobs in each batch of creates, which is 0 for a probe.
type interceptor func(jobs int, forward func() (*http.Response, error)) (*http.Response, error)

func (i interceptor) Do(req *http.Request) (*http.Response, error) {
	if req.URL.Path != "/carillon.v1.JobService/BatchCreateJobs" {
		return http.DefaultClient.Do(req)
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	req.Body = io.NopCloser(bytes.NewReader(body))
	return i(bytes.Count(body, []byte("test-name")), func() (*http.Response, error) { return http.DefaultClient.Do(req) })
}

// freezeAfterSending starts a relay and returns once the server has handled its first batch. The relay gets no response, as if it had
// died, until the test calls thaw, which also stops it.
func (f *fixture) freezeAfterSending() (thaw func()) {
	sent, release := make(chan struct{}, 1), make(chan struct{})
	_, stop := f.relay(client.WithTransport(interceptor(func(jobs int, forward func() (*http.Response, error)) (*http.Response, error) {
		res, err := forward()
		if jobs > 0 {
			select {
			case sent <- struct{}{}:
			default:
			}
			<-release
		}
		return res, err
	})))
	thaw = sync.OnceFunc(func() {
		close(release)
		stop()
	})
	f.Cleanup(thaw)
	f.await("the relay has sent a batch", func() bool { return len(sent) > 0 })
	return thaw
}

// work starts a worker, and returns a function that counts the runs of the jobs with a name.
func (f *fixture) work() (runs func(name string) int) {
	var mu sync.Mutex
	counts := map[string]int{}
	f.server().Work(client.WorkerConfig{Queues: []string{"mail"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		counts[string(e.Payload)]++
		return nil, nil
	})
	return func(name string) int {
		mu.Lock()
		defer mu.Unlock()
		return counts[name]
	}
}
