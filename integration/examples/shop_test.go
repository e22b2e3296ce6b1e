//go:build examples

package examples

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// shop is a running example.
type shop struct{ *run }

type order struct {
	ID              string
	Cents, Invoices int
}

func openShop(t *testing.T, example string, environment ...string) shop {
	s := shop{start(t, example, environment...)}
	s.await("the shop was ready", func() bool { return strings.Contains(s.output(), "curl http://"+s.address+"/orders") })
	return s
}

func (s shop) call(method, path, body string) (status int, o order) {
	s.Helper()
	req, err := http.NewRequestWithContext(s.Context(), method, "http://"+s.address+path, strings.NewReader(body))
	s.must(err)
	req.Header.Set("Content-Type", "application/json")
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	s.must(err)
	defer res.Body.Close()
	if res.StatusCode == http.StatusOK {
		s.must(json.NewDecoder(res.Body).Decode(&o))
	}
	return res.StatusCode, o
}

func (s shop) post(id string) (status int) {
	status, _ = s.call("POST", "/orders", fmt.Sprintf(`{"id":%q,"cents":500}`, id))
	return status
}

func (s shop) awaitInvoice(id string) {
	s.Helper()
	var got order
	s.await(id+" was invoiced", func() bool {
		_, got = s.call("GET", "/orders/"+id, "")
		return got.Invoices > 0
	})
	if want := (order{id, 500, 1}); got != want {
		s.Errorf("the order is %+v, want %+v", got, want)
	}
}

// printed returns the submatch of a pattern in the output.
func (s shop) printed(pattern string) string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(s.output())
	if match == nil {
		s.Fatalf("the output lacks %s", pattern)
	}
	return match[1]
}

func (s shop) server() string { return s.printed(`server +\|.*?(127\.0\.0\.1:[1-9]\d*)`) }

func (s shop) carillon(args ...string) string {
	s.Helper()
	output, err := exec.Command(testserver.Binary(s.T), append(args, "--addr", s.server())...).CombinedOutput()
	if err != nil {
		s.Fatalf("carillon %s: %v\n%s", args, err, output)
	}
	return string(output)
}

// fulfil runs the README's commands, and follows the order until it is shipped. TestOrderDrill in integration/sdk covers the rest.
func (s shop) fulfil(db *sql.DB) {
	s.carillon("jobs", "create", "--id", "order-a1", "--header", "handler=fulfil", "--cleanup-timeout", "1h",
		"--payload-json", `{"order":"a1","items":["book","pen"]}`)
	s.await("the order waited for approval", func() bool { return strings.Contains(s.carillon("jobs", "explain", "order-a1"), "approved") })
	s.carillon("jobs", "signal", "order-a1", "approved", "--payload-json", "true")
	s.await("the order was charged and shipped once", func() bool {
		var actions string
		err := db.QueryRow("SELECT string_agg(action, ', ' ORDER BY action) FROM ledger WHERE action <> 'settle'").Scan(&actions)
		return err == nil && actions == "charge, reserve, ship book, ship pen"
	})
}

func (s shop) countJobs() (n int) {
	c, err := client.New(s.server())
	s.must(err)
	defer c.Close()
	for _, err := range c.ListJobs(s.Context(), &carillonv1.ListJobsRequest{}) {
		s.must(err)
		n++
	}
	return n
}

func TestEachExampleInvoicesOrdersOnceAndSurvivesADatabaseRestart(t *testing.T) {
	for _, example := range []string{"django", "fastapi", "node", "go"} {
		t.Run(example, func(t *testing.T) {
			db, url := testdb.New(t, dburl.PostgreSQL)
			s := openShop(t, example, "DATABASE_URL="+url)
			if first, second := s.post("a1"), s.post("a1"); first != http.StatusCreated || second != http.StatusConflict {
				t.Fatalf("an order got status %d, and its duplicate %d", first, second)
			}
			if status, _ := s.call("GET", "/orders/unknown", ""); status != http.StatusNotFound {
				t.Errorf("an unknown order got status %d", status)
			}
			for _, body := range []string{`{`, `{}`, `{"id":"a3","cents":"many"}`} {
				if status, _ := s.call("POST", "/orders", body); status/100 != 4 {
					t.Errorf("the order %s got status %d", body, status)
				}
			}
			s.awaitInvoice("a1")

			testdb.Restart(t, dburl.PostgreSQL, func() {})
			s.await("the shop took orders again", func() bool { return s.post("a2") == http.StatusCreated })
			s.awaitInvoice("a2")
			s.awaitInvoice("a1")
			if n := s.countJobs(); n != 2 {
				t.Errorf("two orders created %d jobs", n)
			}
			if example != "django" {
				s.fulfil(db)
			}
			s.interrupt()
		})
	}
}

func TestATemporaryDatabaseIsStartedAndStopped(t *testing.T) {
	s := openShop(t, "go")
	s.post("a1")
	s.awaitInvoice("a1")
	db, _, err := dburl.Open(s.printed(`temporary database: (\S+)`))
	s.must(err)
	defer db.Close()
	s.must(db.Ping())
	if s.interrupt(); db.Ping() == nil {
		t.Error("the database is still running")
	}
}
