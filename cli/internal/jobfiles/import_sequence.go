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

// rejectJob reports a bad line, and ends the import of its job's sequence there. If job is nil, the line could be in any
// sequence, so it ends all of them; firstBad has that under the zero sequenceID.
func (im *importer) rejectJob(at position, job *carillonv1.JobSpec, err error) error {
	var id sequenceID
	if job != nil {
		id = sequenceOf(job)
		id.tenant = cmp.Or(id.tenant, im.call.Tenant)
	}
	if job == nil || id.key != "" {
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
		if reason := im.reasonToSkip(line); reason == nil {
			kept = append(kept, line)
		} else if err := im.reject(line.number, reason); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// reasonToSkip returns an error if a line could overtake a bad one.
func (im *importer) reasonToSkip(line importLine) error {
	id := sequenceOf(line.item.GetJob())
	im.mu.Lock()
	defer im.mu.Unlock()
	if first, ok := im.firstBad[id]; ok && first.ordinal < line.ordinal {
		return fmt.Errorf("skipped, because it follows the bad line %d in its sequence", first.number)
	}
	if first, ok := im.firstBad[sequenceID{}]; ok && first.ordinal < line.ordinal && id.key != "" {
		return fmt.Errorf("skipped, because it follows the bad line %d, whose sequence cannot be read", first.number)
	}
	return nil
}

// sequenceFields returns the fields that identify the sequence of an invalid line, or nil if they cannot be read.
func sequenceFields(line []byte) *carillonv1.JobSpec {
	var job struct {
		Tenant, Queue, SequenceKey string
		SnakeCaseKey               string `json:"sequence_key"`
	}
	if json.Unmarshal(line, &job) != nil {
		return nil // the caller reports why the line is invalid
	}
	return &carillonv1.JobSpec{Tenant: job.Tenant, Queue: job.Queue, SequenceKey: cmp.Or(job.SequenceKey, job.SnakeCaseKey)}
}
