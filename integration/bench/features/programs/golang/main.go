// This is the Go SDK's program for integration/bench/features, whose package comment describes the protocol.
// It is built against the checkout under test, so it imports only the packages that users may import.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	_ "modernc.org/sqlite"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

type text struct {
	Text string `json:"text"`
}

type count struct {
	N int `json:"n"`
}

type pause struct {
	Seconds float64 `json:"seconds"`
}

var (
	empty   = client.Kind[text, []byte]{Name: "empty"}
	echo    = client.Kind[text, string]{Name: "echo"}
	sleep   = client.Kind[pause, []byte]{Name: "sleep"}
	fail    = client.Kind[count, []byte]{Name: "fail"}
	logs    = client.Kind[count, int]{Name: "log"}
	steps   = client.Kind[count, int]{Name: "steps"}
	signals = client.Kind[count, int]{Name: "signals"}
	items   = client.Kind[count, int]{Name: "items"}
	item    = client.Kind[int, []byte]{Name: "item"}
	fanOut  = client.Kind[count, struct{ Count int }]{Name: "fan-out"}
)

func main() {
	c := must(client.New(os.Getenv("CARILLON_ADDR")))
	ctx, name, size := context.Background(), os.Args[1], must(strconv.Atoi(os.Args[2]))
	if name == "work" {
		config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: size, CaptureLogs: slices.Contains(os.Args, "--capture-logs")}
		log.Fatal(client.NewWorker(c, config, handler()).Run(ctx))
	}
	call := operations(ctx, c, size)[name]
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var durations []float64
		for start, seconds := time.Now(), must(strconv.ParseFloat(lines.Text(), 64)); durations == nil || time.Since(start).Seconds() < seconds; {
			began := time.Now()
			call()
			durations = append(durations, time.Since(began).Seconds())
		}
		check(json.NewEncoder(os.Stdout).Encode(durations))
	}
}

func handler() client.Handler {
	handlers := map[string]client.Handler{}
	empty.Register(handlers, func(context.Context, *client.Execution, text) ([]byte, error) { return nil, nil })
	item.Register(handlers, func(context.Context, *client.Execution, int) ([]byte, error) { return nil, nil })
	items.Register(handlers, func(_ context.Context, _ *client.Execution, arg count) (int, error) { return arg.N, nil })
	echo.Register(handlers, func(_ context.Context, _ *client.Execution, arg text) (string, error) { return arg.Text, nil })
	sleep.Register(handlers, func(_ context.Context, _ *client.Execution, arg pause) ([]byte, error) {
		time.Sleep(time.Duration(arg.Seconds * float64(time.Second)))
		return nil, nil
	})
	fail.Register(handlers, func(_ context.Context, _ *client.Execution, arg count) ([]byte, error) {
		return nil, client.NonRetryable(fmt.Errorf("order %d was refused", arg.N))
	})
	repeat := func(kind client.Kind[count, int], f func(ctx context.Context, name string) error) {
		kind.Register(handlers, func(ctx context.Context, _ *client.Execution, arg count) (n int, err error) {
			for ; n < arg.N && err == nil; n++ {
				err = f(ctx, strconv.Itoa(n))
			}
			return n, err
		})
	}
	repeat(logs, func(ctx context.Context, _ string) error {
		client.Logger(ctx).Info("a line")
		return nil
	})
	repeat(steps, func(ctx context.Context, name string) error {
		_, err := durable.Run(ctx, name, func(context.Context) (int, error) { return 1, nil })
		return err
	})
	repeat(signals, func(ctx context.Context, name string) error {
		_, _, err := durable.Wait[bool](ctx, name, time.Minute)
		return err
	})
	return client.Mux(handlers)
}

func operations(ctx context.Context, c *client.Client, size int) map[string]func() {
	payload, small := text{strings.Repeat("x", size)}, text{strings.Repeat("x", 100)}
	version := int64(0)
	declare := func(set string) {
		version++
		jobs := make([]client.Job, size)
		for i := range jobs {
			schedule := client.Cron("", fmt.Sprintf("%d %d 1 1 *", i%60, i%24))
			jobs[i] = must(empty.Job(small, client.Job{ID: fmt.Sprint(set, "-", i), Schedule: schedule}))
		}
		expect(must(c.SyncSchedules(ctx, client.ScheduleSet{Name: set, Version: version, Jobs: jobs})), true)
	}
	db := must(sql.Open("sqlite", os.Getenv("OUTBOX")))
	outbox := sqljobs.New(sqljobs.SQLite)

	return map[string]func(){
		"enqueue": func() { must(empty.Create(ctx, c, payload, client.Job{})) },
		"enqueue-concurrent": func() {
			var group errgroup.Group
			for range size {
				group.Go(func() error {
					_, err := empty.Create(ctx, c, small, client.Job{})
					return err
				})
			}
			check(group.Wait())
		},
		"enqueue-many": func() {
			request := &carillonv1.BatchCreateJobsRequest{}
			for range size {
				job := &carillonv1.JobSpec{Headers: map[string]string{"handler": empty.Name}, Payload: must(json.Marshal(small))}
				request.Items = append(request.Items, &carillonv1.CreateJobRequest{Job: job})
			}
			for _, result := range must(c.BatchCreateJobs(ctx, request)) {
				check(result.Err)
			}
		},
		"outbox": func() {
			tx := must(db.BeginTx(ctx, nil))
			for range size {
				check(outbox.Enqueue(ctx, tx, must(empty.Job(small, client.Job{}))))
			}
			check(tx.Commit())
		},
		"result": func() { expect(resultOf(echo.CreateAndWait(ctx, c, payload, client.Job{})), payload.Text) },
		"steps":  func() { expect(resultOf(steps.CreateAndWait(ctx, c, count{size}, client.Job{})), size) },
		"logs":   func() { expect(resultOf(logs.CreateAndWait(ctx, c, count{size}, client.Job{})), size) },
		"signals": func() {
			receipt := must(signals.Create(ctx, c, count{size}, client.Job{}))
			for i := range size {
				must(c.SignalJob(ctx, &carillonv1.SignalJobRequest{Id: receipt.ID, Name: strconv.Itoa(i), Payload: []byte("true")}))
			}
			expect(must(signals.Wait(ctx, c, receipt)), size)
		},
		"workflow": func() {
			job := client.Job{Steps: []client.Step{{Name: "items"}, {Name: "item", After: []string{"items"}, ForEach: "items"}}}
			expect(resultOf(fanOut.CreateAndWait(ctx, c, count{size}, job)).Count, size)
		},
		"schedules-new":       func() { declare(fmt.Sprint("set", version)) },
		"schedules-unchanged": func() { declare("set") },
		"list": func() {
			listed := 0
			for _, err := range c.ListJobs(ctx, &carillonv1.ListJobsRequest{Recurring: true}) {
				check(err)
				listed++
			}
			expect(listed, size)
		},
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func resultOf[T any](result T, _ client.Receipt, err error) T { return must(result, err) }

func expect[T comparable](got, want T) {
	if got != want {
		log.Fatalf("got %v instead of %v", got, want)
	}
}
