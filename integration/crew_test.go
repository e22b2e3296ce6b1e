package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// maxBytes is the most that a payload has, and a result.
const maxBytes = client.MaxResult

// crew is the workers of one kind that play a case, with a queue of their own.
type crew struct {
	*server
	f     *fleet
	queue string
	// dir has the file ran with a line for each attempt that has begun, and the file go when those that wait may end.
	dir     string
	process func(t *testing.T, addr, queue, dir string, concurrency int) *exec.Cmd
}

// workerKinds make the processes of workers, which do for each execution what its job's header says: see asTold.
var workerKinds = map[string]func(t *testing.T, addr, queue, dir string, concurrency int) *exec.Cmd{
	"go": goWorkerProcess,
	"program": func(t *testing.T, addr, queue, dir string, concurrency int) *exec.Cmd {
		script := fmt.Sprintf(`echo "$CARILLON_JOB_ID $CARILLON_ATTEMPT $CARILLON_NOMINAL_TIME" >> ran
			case $CARILLON_HEADER_DO in
				fail) echo boom >&2; exit 1;;
				long) exec head -c %d /dev/zero;;
				create) exec "$0" jobs create --idempotency-key "$CARILLON_QUEUE" --queue "$CARILLON_QUEUE" --in 1h --payload-file - -o json;;
				wait) until [ -e go ]; do sleep 0.05; done;;
			esac
			exec cat`, maxBytes+1)
		cmd := exec.Command(binary(t), "work", "--addr", addr, "--queue", queue, "--concurrency", strconv.Itoa(concurrency), "--", "sh", "-c", script, binary(t))
		cmd.Dir = dir
		return cmd
	},
}

// workerEnv makes the tests' program a worker: the address of its server, the queue and the concurrency.
const workerEnv = "CARILLON_TEST_WORKER"

func goWorkerProcess(t *testing.T, addr, queue, dir string, concurrency int) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), fmt.Sprint(workerEnv, "=", addr, " ", queue, " ", concurrency))
	return cmd
}

// workAsTold is that process.
func workAsTold(text string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var addr string
	var config client.WorkerConfig
	config.Queues = make([]string, 1)
	_, err := fmt.Sscan(text, &addr, &config.Queues[0], &config.Concurrency)
	if err == nil {
		var c *client.Client
		if c, err = client.New(addr); err == nil {
			err = client.NewWorker(c, config, asTold).Run(ctx)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// checkpoint is what a handler saves that is told to stick.
const checkpoint = "half way"

// asTold notes the attempt and does what the job's header "do" says. Without one the result is the payload.
func asTold(ctx context.Context, e *client.Execution) ([]byte, error) {
	ran, err := os.OpenFile("ran", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	_, err = fmt.Fprintln(ran, e.JobID, e.Attempt, e.NominalTime.Format(time.RFC3339Nano))
	if err := errors.Join(err, ran.Close()); err != nil {
		return nil, err
	}
	switch e.Headers["do"] {
	case "fail":
		return nil, errors.New("boom")
	case "long":
		return make([]byte, maxBytes+1), nil
	case "create":
		return createFollowUp(ctx, e)
	case "wait":
		for _, err := os.Stat("go"); err != nil && ctx.Err() == nil; _, err = os.Stat("go") {
			pauseCtx(ctx, 50*time.Millisecond)
		}
	case "stick":
		if err := e.SetProgress([]byte(checkpoint)); err != nil {
			return nil, err
		}
		<-ctx.Done()
	}
	return e.Payload, ctx.Err()
}

// createFollowUp creates a job with the payload, always under one key. The result is its receipt.
func createFollowUp(ctx context.Context, e *client.Execution) ([]byte, error) {
	c, err := client.New(strings.Fields(os.Getenv(workerEnv))[0], client.WithoutMerging())
	if err != nil {
		return nil, err
	}
	receipt, err := c.Create(ctx, client.Job{IdempotencyKey: e.Queue, Queue: e.Queue, Schedule: client.After(time.Hour), Payload: e.Payload})
	return fmt.Append(nil, receipt), errors.Join(err, c.Close())
}

// start runs one more worker of the crew.
func (c *crew) start(addr string, concurrency int) *programWorker {
	c.t.Helper()
	return c.startProcess(c.process(c.t, addr, c.queue, c.dir, concurrency))
}

// goOn has those end that wait, and all that would.
func (c *crew) goOn() {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, "go"), nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// ran is an attempt that a worker has begun.
type ran struct {
	job     string
	attempt int
	nominal time.Time
}

// ran is what the crew has begun, in that order.
func (c *crew) ran() (all []ran) {
	c.t.Helper()
	body, err := os.ReadFile(filepath.Join(c.dir, "ran"))
	if err != nil && !os.IsNotExist(err) {
		c.t.Fatal(err)
	}
	for line := range strings.Lines(string(body)) {
		if !strings.HasSuffix(line, "\n") {
			break // it is being written: a read may see a part of one write
		}
		var r ran
		var nominal string
		_, err := fmt.Sscan(line, &r.job, &r.attempt, &nominal)
		if err == nil {
			r.nominal, err = time.Parse(time.RFC3339, nominal)
		}
		if err != nil {
			c.t.Fatalf("a worker wrote %q: %v", line, err)
		}
		all = append(all, r)
	}
	return all
}

// awaitRan waits until at least n attempts have begun, and returns all.
func (c *crew) awaitRan(n int) (all []ran) {
	c.t.Helper()
	await(c.t, fmt.Sprint(n, " attempts have begun"), func() bool { all = c.ran(); return len(all) >= n })
	return all
}
