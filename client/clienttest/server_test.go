package clienttest_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestManyServersAtOnce(t *testing.T) {
	for i := range 8 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			srv := clienttest.Start(t)
			if _, err := srv.Client().Create(t.Context(), client.Job{ID: "only", Schedule: client.Every(time.Hour)}); err != nil {
				t.Fatal(err) // another server's job of that id would be a conflict
			}
			ran := 0
			srv.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
				ran++
				return nil, nil
			})
			srv.Advance(time.Duration(i) * time.Hour)
			if ran != i {
				t.Errorf("ran %d times in %d hours", ran, i)
			}
		})
	}
}

// A handler has all the time it needs: the clock waits for it, and its lease does not end.
func TestAdvanceWaitsForHandlers(t *testing.T) {
	srv := clienttest.Start(t)
	if _, err := srv.Client().Create(t.Context(), client.Job{ID: "slow", Schedule: client.Every(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	entered, leave := make(chan struct{}), make(chan struct{})
	attempts := 0
	srv.Work(client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			attempts++
			entered <- struct{}{}
			<-leave
			return nil, nil
		})
	advanced := make(chan struct{})
	go func() {
		defer close(advanced)
		srv.Advance(2 * time.Hour)
	}()
	for hour := 1; hour <= 2; hour++ {
		<-entered
		if now, want := srv.Now(), clienttest.Epoch.Add(time.Duration(hour)*time.Hour); !now.Equal(want) {
			t.Errorf("while the handler runs it is %v, want %v", now, want)
		}
		leave <- struct{}{}
	}
	<-advanced
	if attempts != 2 {
		t.Errorf("%d attempts, want 2", attempts)
	}
}

// An outcome that the server does not take, whatever it is, fails the attempt and says why: nothing is left hanging.
func TestAdvancePastWhatTheServerRefuses(t *testing.T) {
	srv := clienttest.Start(t, clienttest.LogLevel(slog.LevelError))
	ends := map[string]error{
		"outcome refused: invalid_argument: snoozed.until":       client.SnoozeUntil(time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)),
		"outcome refused: invalid_argument: snoozed.until is 23": client.SnoozeUntil(time.Date(2300, 1, 1, 0, 0, 0, 0, time.UTC)),
	}
	jobs := map[string]error{}
	for text, how := range ends {
		job := client.Job{Schedule: client.After(0), Retry: &client.RetryPolicy{MaxAttempts: 1}}
		receipt, err := srv.Client().Create(t.Context(), job)
		if err != nil {
			t.Fatal(err)
		}
		jobs[receipt.ID] = how
		defer func() {
			for e, err := range srv.Client().ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{JobId: receipt.ID}) {
				if err != nil || e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || !strings.HasPrefix(e.GetError(), text) {
					t.Errorf("%s: %v, %q; want it dead, because %q", receipt.ID, err, e, text)
				}
			}
		}()
	}
	srv.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: slog.New(slog.DiscardHandler)},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			return nil, jobs[e.JobID]
		})
	srv.Advance(time.Second)
}

// Permits go from shard to shard in real time, which the clock waits for.
func TestAdvanceWaitsForPermits(t *testing.T) {
	srv := clienttest.Start(t)
	queue := &carillonv1.Queue{Name: "default", Concurrency: 1}
	if _, err := srv.Client().CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: queue}); err != nil {
		t.Fatal(err)
	}
	for _, id := range strings.Fields("a b c d e f g h") {
		if _, err := srv.Client().Create(t.Context(), client.Job{ID: id, Schedule: client.Every(time.Hour)}); err != nil {
			t.Fatal(err)
		}
	}
	ran := make(chan struct{}, 100)
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
		ran <- struct{}{}
		return nil, nil
	})
	for hour := 1; hour <= 3; hour++ {
		if srv.Advance(time.Hour); len(ran) != 8*hour {
			t.Fatalf("after %d hours %d have run, want %d", hour, len(ran), 8*hour)
		}
	}
}

// The clock stops where a rate lets the next one start, though no timer stands there.
func TestAdvanceStopsForRates(t *testing.T) {
	rate := &carillonv1.Rate{Starts: 1, Per: durationpb.New(7 * time.Minute)}
	for name, limits := range map[string]struct{ queue, key, tenant *carillonv1.Rate }{
		"queue": {queue: rate}, "key": {key: rate}, "tenant": {tenant: rate},
	} {
		t.Run(name, func(t *testing.T) {
			srv := clienttest.Start(t)
			c := srv.Client()
			queue := &carillonv1.Queue{Name: "default", StartRate: limits.queue, KeyStartRate: limits.key}
			if _, err := c.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: queue}); err != nil {
				t.Fatal(err)
			}
			tenant := &carillonv1.Tenant{Name: "acme", StartRate: limits.tenant}
			if _, err := c.CreateTenant(t.Context(), &carillonv1.CreateTenantRequest{Tenant: tenant}); err != nil {
				t.Fatal(err)
			}
			var got, want []time.Duration
			for i := range 5 {
				job := client.Job{ID: fmt.Sprint("job-", i), Tenant: "acme", FairnessKey: "one", Schedule: client.After(time.Second)}
				if limits.key != nil {
					job.ID += "{one}" // a key is limited in each shard
				}
				if _, err := c.Create(t.Context(), job); err != nil {
					t.Fatal(err)
				}
				want = append(want, time.Second+time.Duration(i)*7*time.Minute)
			}
			stop := srv.Work(client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1},
				func(context.Context, *client.Execution) ([]byte, error) {
					got = append(got, srv.Now().Sub(clienttest.Epoch))
					return nil, nil
				})
			srv.Advance(time.Hour)
			if stop(); !slices.Equal(got, want) {
				t.Errorf("started after %v, want %v", got, want)
			}
		})
	}
}

// No start of a tenant's rate waits for a queue whose worker has just stopped.
func TestAdvanceKeepsNoStartForAStoppedWorker(t *testing.T) {
	srv := clienttest.Start(t)
	tenant := &carillonv1.Tenant{Name: "acme", StartRate: &carillonv1.Rate{Starts: 10, Per: durationpb.New(time.Second)}}
	if _, err := srv.Client().CreateTenant(t.Context(), &carillonv1.CreateTenantRequest{Tenant: tenant}); err != nil {
		t.Fatal(err)
	}
	for i := range 40 {
		job := client.Job{ID: fmt.Sprint("{one}", i), Tenant: "acme", Queue: []string{"served", "left"}[i%2], Schedule: client.After(time.Second)}
		if _, err := srv.Client().Create(t.Context(), job); err != nil {
			t.Fatal(err)
		}
	}
	ran := 0
	count := func(context.Context, *client.Execution) ([]byte, error) { ran++; return nil, nil }
	srv.Work(client.WorkerConfig{Queues: []string{"left"}}, count)()
	stop := srv.Work(client.WorkerConfig{Queues: []string{"served"}, Concurrency: 1}, count)
	srv.Advance(1900 * time.Millisecond)
	if stop(); ran != 10 {
		t.Errorf("%d ran, want 10", ran)
	}
}

// failing is a test whose failure is expected.
type failing struct{ testing.TB }

func (failing) Fatal(why ...any) { panic(fmt.Sprint(why...)) }

func TestAtRefusesTheZeroTime(t *testing.T) {
	defer func() {
		if why := fmt.Sprint(recover()); !strings.Contains(why, "zero time") {
			t.Errorf("it failed with %s", why)
		}
	}()
	clienttest.Start(failing{t}, clienttest.At(time.Time{}))
}

// A handler that outlives its test's function may ask for the time.
func TestNowWhileTheTestEnds(t *testing.T) {
	srv := clienttest.Start(t)
	t.Cleanup(func() { srv.Now() })
}

// What a pause withholds is not waited for, nor a worker that was stopped.
func TestAdvancePastWhatNobodyMayTake(t *testing.T) {
	srv := clienttest.Start(t)
	c := srv.Client()
	if _, err := c.Create(t.Context(), client.Job{ID: "mail", Queue: "mail", Schedule: client.After(0)}); err != nil {
		t.Fatal(err)
	}
	_, err := c.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "mail", Paused: true}})
	if err != nil {
		t.Fatal(err)
	}
	ran := 0
	stop := srv.Work(client.WorkerConfig{Queues: []string{"mail"}}, func(context.Context, *client.Execution) ([]byte, error) {
		ran++
		return nil, nil
	})
	srv.Advance(time.Hour)
	stop()
	srv.Advance(time.Hour)
	if ran != 0 {
		t.Errorf("a paused queue's execution ran")
	}
	if now := srv.Now(); !now.Equal(clienttest.Epoch.Add(2 * time.Hour)) {
		t.Errorf("it is %v", now)
	}
}

// A worker of the program's own, in a process or goroutine of its own, is waited for when it was announced.
func TestAwaitWorker(t *testing.T) {
	srv := clienttest.Start(t, clienttest.At(time.Date(2030, 6, 1, 12, 0, 0, 0, time.UTC)))
	c := srv.NewClient()
	if _, err := c.Create(t.Context(), client.Job{ID: "sweep", Schedule: client.At(srv.Now().Add(90 * time.Minute))}); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var program sync.WaitGroup
	ran := 0
	program.Go(func() {
		worker := client.NewWorker(c, client.WorkerConfig{Queues: []string{"default"}},
			func(context.Context, *client.Execution) ([]byte, error) { ran++; return nil, nil })
		if err := worker.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	srv.AwaitWorker("default")
	srv.Advance(2 * time.Hour)
	stop()
	program.Wait()
	if ran != 1 {
		t.Errorf("ran %d times", ran)
	}
}

// The server keeps the machine's time if it is told to, and any client may call it.
func TestRealClock(t *testing.T) {
	srv := clienttest.Start(t, clienttest.RealClock())
	if off := time.Since(srv.Now()).Abs(); off > time.Minute {
		t.Errorf("its time is off by %v", off)
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+srv.Addr+"/v1/jobs",
		strings.NewReader(`{"id": "by-curl", "schedule": {"delay": "0.05s"}}`))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer http.DefaultClient.CloseIdleConnections()
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Fatalf("created: %s", res.Status)
	}
	ran := make(chan string)
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		ran <- e.JobID
		return nil, nil
	})
	if id := <-ran; id != "by-curl" {
		t.Errorf("%s ran", id)
	}
}

func TestServerLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Run("server", func(t *testing.T) {
		srv := clienttest.Start(t)
		if _, err := srv.Client().Create(t.Context(), client.Job{ID: "one", Schedule: client.Every(time.Minute)}); err != nil {
			t.Fatal(err)
		}
		srv.Advance(time.Hour)
	})
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		t.Errorf("it left %s", file.Name())
	}
}

// BenchmarkStart is a server's whole life: the start until it is ready, and the end.
func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		one := &scope{TB: b}
		clienttest.Start(one)
		one.end()
	}
}

// scope is a part of a test that ends before it.
type scope struct {
	testing.TB
	cleanups []func()
}

func (s *scope) Cleanup(f func()) { s.cleanups = append(s.cleanups, f) }

func (s *scope) end() {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
}
