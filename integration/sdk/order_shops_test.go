//go:build sdks && applications

package sdk

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// orderShops are the examples that have the task "fulfil". The drill wraps their function book, so that it posts a booking to
// $DRILL_URL after its commit, and fails if the response does. Version 2 adds the durable step "notify" before the wait.
var orderShops = []application{{
	name:    "go",
	install: "true",
	build:   `go build -C "$REPOSITORY" -o "$PWD/bin/shop" "$PWD"/*.go`,
	instrument: []edit{
		{"fulfilment.go", `"strconv"`, `"strconv"; "fmt"; "net/http"; "os"; "strings"`},
		{"fulfilment.go", "return strconv.Atoi(", `body := fmt.Sprintf("{%q:%q,%q:%q,%q:%d}", "order", order, "action", action, "attempt", e.Attempt)
	res, err := http.Post(os.Getenv("DRILL_URL"), "application/json", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return 0, errors.New(res.Status)
	}
	return strconv.Atoi(`},
	},
	upgrade: []edit{{"fulfilment.go", "approved, err :=", `if _, err := f.step(ctx, e, p, "notify"); err != nil {
		return 0, err
	}
	approved, err :=`}},
}, {
	name:    "node",
	install: `ln -s "$REPOSITORY/examples/node/node_modules" .`,
	build:   "npm run --silent build -- --noCheck",
	instrument: []edit{{"fulfilment.ts", "async function book(", `async function book(job: Execution, order: string, action: string) {
  const id = await commit(job, order, action);
  const response = await fetch(process.env.DRILL_URL!, { method: "POST", body: JSON.stringify({ order, action, attempt: job.attempt }) });
  if (!response.ok) throw new Error(response.statusText);
  return id;
}
async function commit(`}},
	upgrade: []edit{{"fulfilment.ts", "const approved =", `await step(job, order, "notify"); const approved =`}},
}, {
	name:    "fastapi",
	install: `ln -s "$REPOSITORY/python/src" packages`,
	instrument: []edit{{"tasks.py", "async def book(", `import json, os, urllib.request

async def book(order, action):
    id = await commit(order, action)
    body = json.dumps({"order": order, "action": action, "attempt": carillon.current().attempt})
    await asyncio.to_thread(lambda: urllib.request.urlopen(os.environ["DRILL_URL"], body.encode()).close())
    return id

async def commit(`}},
	upgrade: []edit{{"tasks.py", "if not await is_approved(", `await step(order, "notify")
    if not await is_approved(`}},
}}

// effect is what an order should have once in the ledger. Action is a durable step's name, or "ship ITEM" for a child.
type effect struct{ Order, Action string }

// booking is one call of the function book.
type booking struct {
	effect
	Attempt uint32
	shop    string
	version int
	time    time.Time
	// hasFailed is set if the drill made the call fail after its commit.
	hasFailed bool
}

// bookingLog collects the bookings of all workers.
type bookingLog struct {
	mu       sync.Mutex
	byEffect map[effect][]booking
	// The function of a durable step returns only once resumed is closed.
	resumed chan struct{}
}

func newBookingLog() *bookingLog {
	l := &bookingLog{byEffect: map[effect][]booking{}}
	l.pause()()
	return l
}

// pause stops durable steps between their commit and their recording.
func (l *bookingLog) pause() (resume func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	resumed := make(chan struct{})
	l.resumed = resumed
	return func() { close(resumed) }
}

func (l *bookingLog) add(b booking) (resumed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byEffect[b.effect] = append(l.byEffect[b.effect], b)
	return l.resumed
}

func (l *bookingLog) of(e effect) []booking {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byEffect[e]
}

// shopWorker is the worker process of one of orderShops.
type shopWorker struct {
	*launch.Process
	// paused counts its durable steps that bookingLog.pause has stopped.
	paused atomic.Int32
}

// startWorker calls react before it logs a booking of the worker. The booking fails unless react returns true.
func (l *bookingLog) startWorker(v version, shop string, number int, react func(booking) bool) *shopWorker {
	w := &shopWorker{}
	hook := httptest.NewServer(http.HandlerFunc(func(res http.ResponseWriter, r *http.Request) {
		b := booking{shop: shop, version: number, time: time.Now()}
		if json.NewDecoder(r.Body).Decode(&b) != nil {
			panic(http.ErrAbortHandler) // the worker was killed
		}
		b.hasFailed = !react(b)
		resumed := l.add(b)
		if b.hasFailed {
			res.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if !isClosed(resumed) && !strings.HasPrefix(b.Action, "ship ") {
			w.paused.Add(1)
			defer w.paused.Add(-1)
			select {
			case <-resumed:
			case <-v.t.Context().Done():
			}
		}
	}))
	v.t.Cleanup(hook.Close)
	cmd := v.command("exec " + v.procfile("worker"))
	cmd.Env = append(cmd.Env, "DRILL_URL="+hook.URL, "no_proxy=127.0.0.1")
	w.Process, _ = startCommand(v.t, cmd)
	return w
}

func (w *shopWorker) terminate(t *testing.T) { check(t, w.Cmd.Process.Signal(syscall.SIGTERM)) }

func (w *shopWorker) awaitSuccess(t *testing.T) {
	await(t, "a worker exits", w.HasExited)
	if !w.Cmd.ProcessState.Success() {
		t.Errorf("%s ended with %s", w.Cmd, w.Cmd.ProcessState)
	}
}
