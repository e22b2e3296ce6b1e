package jobfiles

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// An import creates the jobs of a sequence in file order, and none after a bad line of that sequence. Running the corrected
// file again then adds the rest in order.

// batchOrder sends the batches that have jobs of sequences one at a time. Only the goroutine that reads the file uses it.
type batchOrder struct {
	// last is closed once the latest such batch has been sent. If that fails, the import's context ends instead.
	last chan struct{}
}

// inOrder wraps the function that sends a batch, so that it waits for the earlier ones if it must.
func (o *batchOrder) inOrder(ctx context.Context, batch []importLine, send func() error) func() error {
	if !slices.ContainsFunc(batch, func(line importLine) bool { return line.item.GetJob().GetSequenceKey() != "" }) {
		return send
	}
	previous, sent := o.last, make(chan struct{})
	o.last = sent
	return func() error {
		if previous != nil {
			select {
			case <-previous:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := send(); err != nil {
			return err
		}
		close(sent)
		return nil
	}
}

// rejectJob reports a bad line, and ends the import of its job's sequence there.
func (im *importer) rejectJob(at position, job *carillonv1.JobSpec, err error) error {
	if id := sequenceOf(job); id.key != "" {
		id.tenant = cmp.Or(id.tenant, im.call.Tenant)
		im.mu.Lock()
		if first, ok := im.firstBad[id]; !ok || at.ordinal < first.ordinal {
			im.firstBad[id] = at
		}
		im.mu.Unlock()
	}
	return im.reject(at.number, err)
}

// rejectFollowers rejects the lines that follow a bad line of their sequence, and returns the others.
func (im *importer) rejectFollowers(batch []importLine) ([]importLine, error) {
	kept := make([]importLine, 0, len(batch))
	for _, line := range batch {
		im.mu.Lock()
		first, ok := im.firstBad[sequenceOf(line.item.GetJob())]
		im.mu.Unlock()
		if !ok || line.ordinal < first.ordinal {
			kept = append(kept, line)
		} else if err := im.reject(line.number, fmt.Errorf("skipped, because it follows the bad line %d in its sequence", first.number)); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// sequenceFields returns the fields that identify the sequence of an invalid line, as far as they can be read.
func sequenceFields(line []byte) *carillonv1.JobSpec {
	var job struct {
		Tenant, Queue, SequenceKey string
		SnakeCaseKey               string `json:"sequence_key"`
	}
	_ = json.Unmarshal(line, &job) // the caller reports why the line is invalid
	return &carillonv1.JobSpec{Tenant: job.Tenant, Queue: job.Queue, SequenceKey: cmp.Or(job.SequenceKey, job.SnakeCaseKey)}
}
