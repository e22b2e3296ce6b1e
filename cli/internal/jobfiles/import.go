package jobfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Limits on lines, batches and concurrent requests, which together bound an import's memory.
const (
	ImportLineBytes  = 2 << 20
	importBatchItems = 1000
	importBatchBytes = 4 << 20
	importInFlight   = 4
	// importSkipBytes is how far to search for the end of an overlong line before giving up.
	importSkipBytes = 64 << 20
)

// ImportCommand declares the import command.
func ImportCommand() *cmd.Command {
	return &cmd.Command{
		Name: "import", Usage: "Create jobs in bulk from a JSON Lines file or an export", ArgsUsage: "FILE",
		Description: "Each line is one job, in the JSON format of POST /v1/jobs. FILE may also be the YAML or JSON that 'carillon\n" +
			"jobs export' writes. Use - as FILE to read standard input.\n\n" +
			"To continue an import that was interrupted, run it again: it creates only the jobs that the server does not\n" +
			"have. The server forgets a one-shot job when its retention ends, by default 3 days after it has finished. An\n" +
			"import that is repeated later runs that job again. For a file that you load regularly, use 'carillon apply'.\n\n" +
			"A line is identified by its job ID or, if it has none, by the import's name, the line number and the line's\n" +
			"text. Invalid lines are reported by number and skipped, and the exit code is then 1.",
		Examples: `# Import a file with lines such as {"id": "welcome-17", "schedule": {"delay": "60s"}}
			carillon jobs import jobs.jsonl`,
		Flags: []flags.Flag{
			flags.String("name", "`NAME` of the import, which identifies lines without a job ID (default: the base name of FILE)"),
			flags.Int("max-errors", "Stop after `N` invalid lines; 0 means no limit").Default(1000),
			flags.InputTimeout,
		},
		Action: cmd.Remote(importJobs), TimeoutPerRequest: true,
	}
}

// importer holds the state of a running import. One goroutine reads lines and several send batches; mu guards the counters, the
// progress bar and stderr.
type importer struct {
	call  *cmd.Call
	file  string
	name  string
	limit int
	bar   output.Progress
	// isJobFile is set, before anything is sent, if the input is not JSON Lines.
	isJobFile bool

	mu                     sync.Mutex
	created, existing, bad int
	// existingWithoutID counts the existing jobs that were recognized by a derived idempotency key.
	existingWithoutID int
	// firstBad has the first bad line of each sequence that has one.
	firstBad map[sequenceID]position
}

// position is a job's line number, and an ordinal that also orders the jobs on one line.
type position struct{ number, ordinal int }

// importLine is a parsed job and its position.
type importLine struct {
	position
	item *carillonv1.CreateJobRequest
	// pause has the details of the job's pause, or is nil.
	pause *carillonv1.PauseJobRequest
}

var errTooManyBad = errors.New("too many bad lines")

func importJobs(ctx context.Context, c *cmd.Call) error {
	file := c.Args().First()
	in, err := input.Opener{Stdin: c.App.Reader, Idle: c.Duration("input-timeout")}.Open(ctx, file)
	if err != nil {
		return flags.WithInputRemedy(fmt.Errorf("open import: %w", err))
	}
	defer in.Close()
	im := &importer{call: c, file: file, name: c.String("name"), limit: c.Int("max-errors")}
	im.firstBad = map[sequenceID]position{}
	if im.name == "" {
		im.name = filepath.Base(file)
	}
	im.bar = c.Print.Bar(in.Size, "importing", progressbar.OptionShowBytes(true))
	err = flags.WithInputRemedy(im.run(ctx, in))
	err = errors.Join(err, im.report(err))
	if n := im.existingWithoutID; n > 0 {
		c.Print.Warnf("jobs without an id that already existed and were not created again: %d. They match an earlier import named %q, or "+
			"have the unique or debounce key of an existing job. To run the same lines again, give each import its own --name, such as the date", n, im.name)
	}
	return exit.WithProgress(err, "%d jobs are confirmed; run the same import again to continue", im.created+im.existing)
}

// run reads lines into batches and sends several at a time.
func (im *importer) run(ctx context.Context, in io.Reader) error {
	sending, ctx := errgroup.WithContext(ctx)
	sending.SetLimit(importInFlight)
	var batch []importLine
	var order batchOrder
	size := 0
	flush := func() {
		if full := batch; len(full) > 0 {
			sending.Go(order.inOrder(ctx, full, func() error { return im.send(ctx, full) }))
		}
		batch, size = nil, 0
	}
	failed := im.read(ctx, progressReader{in, im}, func(line importLine, n int) {
		if len(batch) >= importBatchItems || size+n > importBatchBytes {
			flush()
		}
		batch, size = append(batch, line), size+n
	})
	flush()
	if err := sending.Wait(); failed == nil {
		failed = err
	}
	if failed == nil {
		failed = im.call.Context.Context.Err()
	}
	return failed
}

// progressReader advances the progress bar of an import by what is read.
type progressReader struct {
	in io.Reader
	im *importer
}

// Read implements io.Reader.
func (r progressReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	r.im.mu.Lock()
	defer r.im.mu.Unlock()
	r.im.bar.Advance(int64(n))
	return n, err
}

// accept counts a job that the server has accepted.
func (im *importer) accept(line importLine, existed bool) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if !existed {
		im.created++
		return
	}
	im.existing++
	if line.item.GetJob().GetId() == "" {
		im.existingWithoutID++
	}
}

// followUp completes the pauses of a batch's new jobs, and accepts the jobs that conflict only with their own stored definition. It
// updates their results.
func (im *importer) followUp(ctx context.Context, batch []importLine, results []client.CreateResult) error {
	var open []int
	for i, result := range results {
		if result.Err == nil && batch[i].pause != nil || errors.Is(result.Err, client.ErrAlreadyExists) && im.isJobFile {
			open = append(open, i)
		}
	}
	return inRounds(ctx, im.call.Client, open, output.Progress{}, func(api *caller, i int) error {
		if result := &results[i]; result.Err == nil {
			_, result.Err = describePause(api, batch[i].pause, result.Receipt.Tenant, result.Receipt.ID)
		} else if isStored(api, batch[i].item.GetJob()) {
			result.Err, result.Existed = nil, true
		}
		return api.block.failure
	})
}

// isStored reports whether a job already has the given definition. An export spells out what the server has filled in, such as
// an interval's anchor, so importing it again is a different request for the same job.
func isStored(api *caller, job *carillonv1.JobSpec) bool {
	if job.GetId() == "" {
		return false
	}
	if job.GetSequenceKey() != "" {
		s := &step{job: manifest.Job{Spec: job}}
		return s.planInSequence(api) == nil && s.action == actionUnchanged
	}
	res, err := api.putJob(&carillonv1.PutJobRequest{Id: job.GetId(), Job: job, ValidateOnly: true})
	return err == nil && res.GetOutcome() == carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED
}

// reject reports a bad line; it fails if there are too many.
func (im *importer) reject(number int, err error) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.bad++
	if err := im.call.Print.Notef("line %d: %s", number, err); err != nil {
		return err
	}
	if im.limit > 0 && im.bad >= im.limit {
		return errTooManyBad
	}
	return nil
}

// send creates the jobs of a batch. It retries temporary failures until no progress has been made for the timeout.
func (im *importer) send(ctx context.Context, batch []importLine) error {
	timeout := im.call.Duration("timeout")
	for since := time.Now(); len(batch) > 0; {
		left, delay, err := im.sendOnce(ctx, batch)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errTooManyBad):
			return err
		case len(left) < len(batch) && (err == nil || isTemporary(err)):
			since = time.Now()
		case err != nil && (!isTemporary(err) || time.Since(since) > timeout):
			return fmt.Errorf("import lines %d to %d: %w", batch[0].number, batch[len(batch)-1].number, err)
		}
		batch = left
		if len(batch) > 0 {
			_ = connection.Sleep(ctx, max(delay, 100*time.Millisecond)) // the next round notices an interruption
		}
	}
	return nil
}

// isTemporary reports whether a line should be retried. An overloaded server is temporary. An exhausted quota, which carries no
// retry hint, is not, because it may never free up.
func isTemporary(err error) bool {
	if errors.Is(err, client.ErrTLS) {
		return false
	}
	var failed *client.Error
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOverloaded) && errors.As(err, &failed) && (failed.NotApplied || failed.RetryAfter > 0)
}

// sendOnce sends a batch and returns the lines to retry, the delay before retrying, and the last error.
func (im *importer) sendOnce(
	ctx context.Context, batch []importLine,
) (left []importLine, wait time.Duration, last error) {
	batch, err := im.rejectFollowers(batch)
	if err != nil || len(batch) == 0 {
		return nil, 0, err
	}
	req := &carillonv1.BatchCreateJobsRequest{Items: make([]*carillonv1.CreateJobRequest, len(batch))}
	for i, line := range batch {
		req.Items[i] = line.item
	}
	results, err := im.call.Client.BatchCreateJobs(ctx, req)
	if err == nil {
		err = im.followUp(ctx, batch, results)
	}
	if err != nil {
		return batch, 0, err
	}
	for i, result := range results {
		var failed *client.Error
		switch {
		case result.Err == nil:
			im.accept(batch[i], result.Existed)
		case errors.Is(result.Err, client.ErrEarlierItemFailed) && i > 0:
			left = append(left, batch[i]) // the next round sends it after that item, or rejects it
		case isTemporary(result.Err):
			left, last = append(left, batch[i]), result.Err
			if errors.As(result.Err, &failed) {
				wait = max(wait, failed.RetryAfter)
			}
		default:
			if err := im.rejectJob(batch[i].position, batch[i].item.GetJob(), result.Err); err != nil {
				return nil, 0, err
			}
		}
	}
	return left, wait, last
}

// report prints the counts. If the import had no other error, it returns one when there were invalid lines.
func (im *importer) report(err error) error {
	im.bar.Finish()
	im.mu.Lock()
	defer im.mu.Unlock()
	counts := map[string]int{"accepted": im.created + im.existing, "bad": im.bad, "created": im.created, "existing": im.existing}
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		rows = append(rows, []string{name, fmt.Sprint(counts[name])})
	}
	if werr := im.call.Print.Report(counts, rows); werr != nil {
		return werr
	}
	if im.bad > 0 && err == nil {
		return fmt.Errorf("%d bad lines", im.bad)
	}
	return nil
}
