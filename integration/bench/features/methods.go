//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"time"
)

// method measures a row through the trial's interface. It starts the servers that it needs, unless the row has a dataset.
type method func(context.Context, *trial) (figures, error)

// step prepares a measurement.
type step func(context.Context, *trial) error

// after returns a method that runs the steps first.
func (m method) after(steps ...step) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		for _, prepare := range steps {
			if err := prepare(ctx, t); err != nil {
				return figures{}, err
			}
		}
		return m(ctx, t)
	}
}

// offline returns a method for a row that needs no server.
func (m method) offline() method {
	return func(ctx context.Context, t *trial) (figures, error) {
		f, err := m(ctx, t)
		f[serverCPU], f[requests] = math.NaN(), math.NaN()
		return f, err
	}
}

func server(ctx context.Context, t *trial) error { return t.startServers(ctx) }

func delayedCluster(roundTrip time.Duration) step {
	return func(ctx context.Context, t *trial) error { return t.startDelayedCluster(ctx, roundTrip) }
}

// worker starts a worker with ten slots.
func worker(flags ...string) step {
	return func(ctx context.Context, t *trial) error {
		return t.startWorker(ctx, append([]string{"10"}, flags...)...)
	}
}

// jobFile writes daily jobs to the file jobs.jsonl.
func jobFile(count int) step {
	return func(context.Context, *trial) error {
		var lines strings.Builder
		for i := range count {
			fmt.Fprintln(&lines, dailyJob(fmt.Sprint("daily-", i), i))
		}
		return os.WriteFile("jobs.jsonl", []byte(lines.String()), 0o600)
	}
}

func executed(line string) step {
	return func(ctx context.Context, t *trial) error {
		_, err := t.execute(ctx, line)
		return err
	}
}

// program measures an operation of the interface's program.
func program(operation string, size int, c calls) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		repeat, err := t.startProgram(ctx, operation, size)
		if err != nil {
			return figures{}, err
		}
		return t.warmUpAndTime(ctx, repeat, c)
	}
}

// directCall repeats a command line, or a route of REST or the console. Its output must contain want. {n} in the call or the body is
// replaced with a number that differs in each call to these servers.
func (t *trial) directCall(ctx context.Context, call, body, want string) repeater {
	return repeating(func() (err error) {
		t.directCalls++
		numbered := strings.NewReplacer("{n}", strconv.Itoa(t.directCalls)).Replace
		var output string
		if t.via == rest || t.via == console {
			output, err = t.call(ctx, numbered(call), numbered(body))
		} else {
			output, err = t.execute(ctx, numbered(call))
		}
		if err == nil && (!strings.Contains(output, want) || strings.Contains(output, `role="alert"`)) {
			err = fmt.Errorf("the output of %.60s shows an error or lacks %.40q: %.200s", call, want, output)
		}
		return err
	})
}

// direct measures a call that needs no program; see directCall.
func direct(call, body, want string, c calls) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		call, err := t.withExecutionID(ctx, call)
		if err != nil {
			return figures{}, err
		}
		repeat := t.directCall(ctx, call, body, want)
		if _, err := repeat(0); err != nil { // There is no compiler to warm up, only caches.
			return figures{}, err
		}
		return t.time(ctx, repeat, t.window/2, c)
	}
}

// once measures a command that cannot be repeated with the same effect.
func once(line, want string, c calls) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		return t.time(ctx, t.directCall(ctx, line, "", want), 0, c)
	}
}

// startUp measures the interface's command that only loads its library.
func startUp(ctx context.Context, t *trial) (figures, error) {
	return direct(t.via.startUp, "", "", calls{})(ctx, t)
}

// drain measures a worker with a backlog of empty jobs.
func drain(concurrency int) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		job := func(int) string { return taskJob(t.via.taskPrefix+"empty", `{"text": ""}`) }
		return t.timeWorker(ctx, t.via.backlog, job, strconv.Itoa(concurrency), "true")
	}
}

// busySlots measures a worker with ten slots and jobs of 20 to 80 ms. If no slot were ever idle, it would run 200 jobs a second.
func busySlots(ctx context.Context, t *trial) (figures, error) {
	job := func(i int) string {
		seconds := fmt.Sprintf("0.0%d", 20+i*37%61)
		if t.via == cli {
			return `{"payloadText": "` + seconds + `"}`
		}
		return taskJob(t.via.taskPrefix+"sleep", `{"seconds": `+seconds+"}")
	}
	return t.timeWorker(ctx, 800, job, "10", `read seconds; exec sleep "$seconds"`)
}

// receive measures a Python worker whose task has a list of items as its argument. The peer only decodes them, with no worker.
func receive(kind string, count int) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		if t.via == plainJSON {
			return program("load-"+kind, count, calls{}).offline()(ctx, t)
		}
		items := "[" + strings.Repeat(`{"id":12345,"name":"an item","price":9.5},`, count)
		items = strings.TrimSuffix(items, ",") + "]"
		if kind == "text" {
			items = strconv.Quote(items)
		}
		if err := t.startServers(ctx); err != nil {
			return figures{}, err
		}
		job := func(int) string { return taskJob(kind, `{"items": `+items+"}") }
		return t.timeWorker(ctx, 400_000/(count+100), job, "10", "")
	}
}

// timeWorker stores a backlog and measures the interface's worker. The script is what carillon work runs. A peer's jobs are empty.
func (t *trial) timeWorker(ctx context.Context, jobs int, job func(int) string, concurrency, script string) (figures, error) {
	jobs /= t.backlogDivisor
	if err := t.storeBacklog(ctx, jobs, job); err != nil {
		return figures{}, err
	}
	if c, err := t.count(ctx); err != nil || c.unfinished() != jobs {
		return figures{}, cmp.Or(err, fmt.Errorf("the server has stored %d jobs instead of %d", c.unfinished(), jobs))
	}
	args := []string{concurrency}
	if t.via == cli {
		args = append(args, "--", "sh", "-c", script)
	}
	if err := t.startWorker(ctx, args...); err != nil {
		return figures{}, err
	}
	return t.timeBacklog(ctx, jobs, counts.unfinished)
}

func (t *trial) storeBacklog(ctx context.Context, jobs int, job func(int) string) error {
	if t.via.unfinishedInRedis == "" {
		return t.store(ctx, jobs, job)
	}
	defer t.stopClients()
	repeat, err := t.startProgram(ctx, "enqueue-many", jobs)
	if err == nil {
		_, err = repeat(0)
	}
	return err
}
