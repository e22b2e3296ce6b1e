// Package demo implements the demo command. Package cli mounts it. The command waits for the server and workers that it starts.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// demoTimeout bounds each part of the demo that runs jobs. Together they take about seven seconds.
const demoTimeout = 20 * time.Second

// Command returns the demo command, whose suggestions call the program by the given name.
func Command(program string) *cmd.Command {
	return &cmd.Command{
		Name: "demo", Usage: "Run a short demo with a server, jobs, a worker, retries, a dead letter and a workflow",
		Description: "Starts a real server in a temporary directory, runs a few jobs, and cleans up. It finishes within 30 seconds.\n" +
			"With --keep it then stays up until Ctrl-C, with example tenants, queues, jobs and workers to explore in the web console.",
		Examples: `# See Carillon at work without any setup.
			carillon demo
			# Keep it running with example activity, and open http://127.0.0.1:7070/console/ in a browser.
			carillon demo --keep --listen 127.0.0.1:7070`,
		Flags: []flags.Flag{
			flags.Bool("keep", "Keep the server running with example activity until Ctrl-C"),
			flags.String("listen", "Loopback `ADDRESS` to listen on, as host:port; port 0 picks a free port").Default(launch.AnyPort),
		},
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			if !isLoopbackAddress(c.String("listen")) {
				return exit.Usagef(c, "--listen must be a loopback address such as 127.0.0.1:7070, because the demo has no authentication; is %q",
					c.String("listen"))
			}
			ctx, stop := serve.UntilHangup(c.Context)
			defer stop()
			return runDemo(ctx, c, program)
		}),
	}
}

// isLoopbackAddress reports whether address is a host:port that only this machine can reach.
func isLoopbackAddress(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}

func runDemo(ctx context.Context, c *cli.Context, program string) (err error) {
	began := time.Now()
	dir, err := os.MkdirTemp("", "carillon-demo-")
	if err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	fmt.Fprintf(c.App.Writer, "Starting a server in %s\n", output.Escape(dir))
	server, err := serve.StartChild(ctx, dir, c.String("listen"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	fmt.Fprintf(c.App.Writer, "The server is listening at %s (started in %s).\n", server.Addr, cell.Rounded(time.Since(began)))
	fmt.Fprintf(c.App.Writer, "Its web console is at %s\n\n", server.ConsoleURL())
	api, err := client.New(server.Addr)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, api.Close()) }()
	d := &demonstration{api: api, out: c.App.Writer}
	if err = d.run(ctx); err == nil {
		err = d.workflow(ctx)
	}
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("%w\n%s", err, server.LogTail())
	}
	fmt.Fprintf(c.App.Writer, "\nThe demo took %s. To start your own server, run: %s serve\n", cell.Rounded(time.Since(began)), output.ShellWords(program))
	if !c.Bool("keep") {
		fmt.Fprintf(c.App.Writer, "To explore the web console with example activity, run: %s demo --keep\n", output.ShellWords(program))
		return nil
	}
	return keepDemo(ctx, c, program, server, api)
}

// demonstration schedules the demo's jobs, runs them and prints what happened. While the worker runs, mu guards out and left.
type demonstration struct {
	api *client.Client

	mu  sync.Mutex
	out io.Writer
	// left is the number of deliveries that are still expected.
	left int
	done context.CancelFunc
}

// demoJob is a job of the demo, with its description and scripted behaviour.
type demoJob struct {
	client.Job
	what string
	// failures is the number of attempts that fail. deliveries is the total number of attempts expected.
	failures, deliveries int
}

func demoJobs() []demoJob {
	retry := func(attempts uint32) *client.RetryPolicy {
		return &client.RetryPolicy{
			MaxAttempts: attempts, FirstDelay: durationpb.New(time.Second), FactorThousandths: 1000,
			JitterThousandths: new(uint32(0)),
		}
	}
	heartbeat := client.Every(time.Second)
	heartbeat.GetEvery().MaxRuns = 5
	return []demoJob{
		{client.Job{ID: "greeting", Schedule: client.After(time.Second)}, "once, in 1 s", 0, 1},
		{client.Job{ID: "heartbeat", Schedule: heartbeat}, "every second, 5 times", 0, 5},
		{
			client.Job{ID: "flaky", Schedule: client.After(2 * time.Second), Retry: retry(5)},
			"once, in 2 s; fails twice, then succeeds", 2, 3,
		},
		{
			client.Job{ID: "doomed", Schedule: client.After(3 * time.Second), Retry: retry(2)},
			"once, in 3 s; always fails, limited to 2 attempts", 2, 2,
		},
	}
}

func (d *demonstration) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	jobs := demoJobs()
	fmt.Fprintln(d.out, "Jobs in queue demo")
	for _, job := range jobs {
		d.left += job.deliveries
		job.Queue = "demo"
		if _, err := d.api.Create(ctx, job.Job); err != nil {
			return fmt.Errorf("create %s: %w", job.ID, err)
		}
		fmt.Fprintf(d.out, "  %-10s %s\n", job.ID, job.what)
	}
	fmt.Fprintf(d.out, "\nRunning the jobs with a worker\n  %-12s  %-10s  %-7s  %7s  %s\n", "RECEIVED", "JOB", "ATTEMPT", "LATE", "OUTCOME")
	if err := d.work(ctx, jobs); err != nil {
		return err
	}
	if err := d.deadLetters(ctx); err != nil {
		return err
	}
	return d.history(ctx, "flaky")
}

// work runs a worker until all expected deliveries have arrived.
func (d *demonstration) work(ctx context.Context, jobs []demoJob) error {
	working, done := context.WithCancel(ctx)
	defer done()
	d.done = done
	failures := make(map[string]int)
	for _, job := range jobs {
		failures[job.ID] = job.failures
	}
	w := client.NewWorker(d.api, client.WorkerConfig{Queues: []string{"demo"}, Name: "demo-worker", QuietFailures: true},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			var err error
			if int(e.Attempt) <= failures[e.JobID] {
				err = fmt.Errorf("simulated failure on attempt %d", e.Attempt)
			}
			d.received(e, err)
			return []byte("done"), err
		})
	if err := w.Run(working); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return fmt.Errorf("run jobs: %d deliveries are missing: %w", d.left, ctx.Err())
	}
	return nil
}

func (d *demonstration) received(e *client.Execution, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	outcome := "succeeded"
	if err != nil {
		outcome = "failed: " + err.Error()
		if e.Attempt >= e.MaxAttempts {
			outcome += "; moved to dead letters"
		}
	}
	// Lateness is shown only for first attempts, because a retry is delayed on purpose.
	late := "-"
	if e.Attempt == 1 {
		late = cell.Rounded(e.ReceivedTime.Sub(e.NominalTime))
	}
	fmt.Fprintf(d.out, "  %-12s  %-10s  %-7s  %7s  %s\n", e.ReceivedTime.UTC().Format("15:04:05.000"), e.JobID,
		fmt.Sprintf("%d of %d", e.Attempt, e.MaxAttempts), late, outcome)
	if d.left--; d.left <= 0 {
		d.done()
	}
}

func (d *demonstration) deadLetters(ctx context.Context) error {
	rows := [][]string{{"JOB", "ATTEMPTS", "ERROR"}}
	for e, err := range d.api.ListExecutions(ctx, &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD, PageSize: 10,
	}) {
		if err != nil {
			return fmt.Errorf("list dead letters: %w", err)
		}
		rows = append(rows, []string{e.GetJobId(), fmt.Sprint(e.GetAttempt()), cell.FirstLine(e.GetError())})
	}
	fmt.Fprintln(d.out, "\nDead letters")
	return d.table(rows)
}

func (d *demonstration) history(ctx context.Context, id string) error {
	fmt.Fprintf(d.out, "\nHistory of %s\n", id)
	for page, err := range d.api.GetJobHistory(ctx, &carillonv1.GetJobHistoryRequest{Id: id}) {
		if err != nil {
			return fmt.Errorf("read history: %w", err)
		}
		if err := d.table(executions.HistoryRows(page)); err != nil {
			return err
		}
	}
	return nil
}

// table prints an indented table.
func (d *demonstration) table(rows [][]string) error {
	for i := range rows {
		rows[i][0] = "  " + rows[i][0]
	}
	return (&output.Printer{Out: d.out}).Table(rows)
}
