//go:build sdks && applications

package sdk

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// TestApplicationDrill takes orders in the Django and Node examples on three nodes, through a rolling deploy, a crash of the database
// and the loss of a node, beside tasks that hang, crash and block. Run it with make drill-applications.
func TestApplicationDrill(t *testing.T) {
	defer testdb.Stop()
	bin := t.TempDir()
	check(t, os.Symlink(testserver.Binary(t), filepath.Join(bin, "carillon")))
	for _, app := range applications {
		t.Run(app.name, func(t *testing.T) {
			nodes, servers := startCluster(t)
			db, url := testdb.New(t, dburl.PostgreSQL)
			d := &drill{observer: observe(t, nodes...), app: app, db: db, want: map[string]int{}}
			old, current := app.installVersions(t, "PATH="+bin+":"+os.Getenv("PATH"),
				"DATABASE_URL="+url, "CARILLON_DATABASE_URL="+url, "CARILLON_ADDR="+strings.Join(nodes, ","))
			old.run(old.procfile("release"))
			stopRelay := old.start("carillon outbox run")
			stopFirst, stopSecond := old.start(old.procfile("worker")), old.start(old.procfile("worker"))
			stopOrders := d.placeOrders(old, false)
			d.awaitProgress()
			d.faultyJobs("before")
			d.awaitProgress()

			// The web servers are upgraded first, so at first no worker knows the new task or argument.
			stopNewOrders := d.placeOrders(current, true)
			d.awaitError(`receipt`)
			d.awaitError(`discount`)
			stopOrders()
			stopThird := current.start(current.procfile("worker"))
			stopFirst()
			d.faultyJobs("during")
			d.awaitProgress()
			testdb.Restart(t, dburl.PostgreSQL, func() {
				d.faultyJob("without-database", "none", false)
				await(t, "a job fails", func() bool { return d.execution("without-database").GetError() != "" })
			})
			d.awaitProgress()
			stopFourth := current.start(current.procfile("worker"))
			stopSecond()
			check(t, servers["n1"].Kill())
			d.faultyJobs("after")
			d.awaitProgress()
			stopNewOrders()

			await(t, "the outbox is empty", func() bool { return d.count("carillon_outbox") == 0 })
			await(t, "all jobs have ended", func() bool {
				return !slices.ContainsFunc(d.executions(), func(e *carillonv1.Execution) bool { return e.GetFinishTime() == nil })
			})
			stopThird()
			stopFourth()
			stopRelay()
			d.verify()
		})
	}
}

// drill is one application's workload, and its expected effects.
type drill struct {
	observer
	app    application
	db     *sql.DB
	guilty []string

	mu sync.Mutex
	// want has the cents of each expected row of the table invoices, by order_id.
	want map[string]int
}

func (d *drill) expect(id string, cents int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.want[id] = cents
}

// placeOrders starts a web server, and places up to 2,000 orders there, each until it is known to be stored.
func (d *drill) placeOrders(v version, isUpgraded bool) (stop func()) {
	address := testserver.Addr(d.t)
	_, port, err := net.SplitHostPort(address)
	check(d.t, err)
	stopWeb := v.start(v.procfile("web"), "PORT="+port)
	ordering, cancel := context.WithCancel(d.t.Context())
	done, web, pace := make(chan struct{}), http.Client{Timeout: hangTimeout}, time.Tick(100*time.Millisecond)
	go func() {
		defer close(done)
		for i := 0; i < 2000 && ordering.Err() == nil; i++ {
			id := fmt.Sprint("order-", port, "-", i)
			for status := 0; status != http.StatusCreated && status != http.StatusConflict && d.t.Context().Err() == nil; <-pace {
				if res, err := web.Post("http://"+address+"/orders", "application/json", strings.NewReader(`{"id":"`+id+`","cents":500}`)); err == nil {
					status, _ = res.StatusCode, res.Body.Close()
				}
			}
			if d.expect(id, 500); isUpgraded {
				d.expect(id, 499)
				d.expect("receipt-"+id, 0)
			}
		}
	}()
	return func() {
		cancel()
		await(d.t, "the last order is stored", func() bool { return isClosed(done) })
		stopWeb()
	}
}

// faultyJobs creates three jobs that can never succeed, one that blocks its process for longer than its lease, and one whose process
// dies between its commit and its report.
func (d *drill) faultyJobs(stage string) {
	for action, isGuilty := range map[string]bool{"hang": true, "spin": true, "crash": true, "block": false, "crash-after-commit": false} {
		d.faultyJob(action+"-"+stage, action, isGuilty)
	}
}

func (d *drill) faultyJob(id, action string, isGuilty bool) {
	job := client.Job{ID: id, Lease: 10 * time.Second, Payload: fmt.Appendf(nil, `{"name":%q,"action":%q}`, id, action)}
	if job.Retry = (&client.RetryPolicy{MaxAttempts: 20}); isGuilty {
		job.Retry.MaxAttempts, job.AttemptTimeout, d.guilty = 2, 2*time.Second, append(d.guilty, id)
	} else {
		d.expect(id, 1)
	}
	d.createKind(job, d.app.faultyKind)
}

// count returns the rows of a table, or -1 if the connection was lost.
func (d *drill) count(table string) (n int) {
	if d.db.QueryRow("SELECT count(*) FROM "+table).Scan(&n) != nil {
		return -1
	}
	return n
}

func (d *drill) awaitProgress() {
	d.t.Helper()
	for _, table := range []string{"orders", "invoices"} {
		before := -1
		await(d.t, "there are 50 more "+table, func() bool {
			if before < 0 {
				before = d.count(table)
			}
			return before >= 0 && d.count(table) >= before+50
		})
	}
}

func (d *drill) executions() (all []*carillonv1.Execution) {
	for e, err := range d.client.ListExecutions(d.t.Context(), &carillonv1.ListExecutionsRequest{PageSize: 1000}) {
		check(d.t, err)
		all = append(all, e)
	}
	return all
}

// awaitError waits until a job has an error with the given text, but has used no attempt.
func (d *drill) awaitError(text string) {
	await(d.t, "a job waits for a worker that knows "+text, func() bool {
		return slices.ContainsFunc(d.executions(), func(e *carillonv1.Execution) bool {
			return e.GetAttempt() == 0 && strings.Contains(e.GetError(), text)
		})
	})
}

func (d *drill) verify() {
	executions, outcomes := d.executions(), map[carillonv1.Outcome]int{}
	for _, listed := range executions {
		e, want := d.execution(listed.GetJobId()), carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		if slices.Contains(d.guilty, e.GetJobId()) {
			want = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
		}
		for _, a := range e.GetAttempts() {
			outcomes[a.GetOutcome()]++
		}
		if e.GetState() != want || strings.Contains(record(e), "LOST") {
			d.t.Errorf("job %s is %s: %s", e.GetJobId(), record(e), e.GetError())
		}
	}
	for id, cents := range d.want {
		var rows int
		check(d.t, d.db.QueryRow("SELECT count(*) FROM invoices WHERE order_id = $1 AND cents = $2", id, cents).Scan(&rows))
		if rows != 1 {
			d.t.Errorf("%s has %d invoices of %d cents", id, rows, cents)
		}
	}
	if rows := d.count("invoices"); rows != len(d.want) || len(executions) != len(d.want)+len(d.guilty) {
		d.t.Errorf("got %d invoices and %d executions", rows, len(executions))
	}
	d.t.Logf("%d healthy and %d guilty jobs, with these attempts: %v", len(d.want), len(d.guilty), outcomes)
}
