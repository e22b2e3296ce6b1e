package client

import (
	"cmp"
	"fmt"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Policies for [Job.SequenceOnFailure].
const (
	// SequenceBlock, the default, makes the later jobs wait until the dead letter is
	// requeued and finishes, is purged, or its job is deleted.
	SequenceBlock = carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_BLOCK
	// SequenceContinue runs the next job. A requeued dead letter goes to the end.
	SequenceContinue = carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE
)

// ErrEarlierItemFailed means that an item of [Client.BatchCreateJobs] was refused because
// an earlier item of its sequence failed. Send them again in the same order. It also
// matches [ErrFailedPrecondition].
var ErrEarlierItemFailed = fmt.Errorf("an earlier item of the sequence failed: %w", ErrFailedPrecondition)

type sequenceID struct{ tenant, queue, key string }

func sequenceOf(job *carillonv1.JobSpec) sequenceID {
	return sequenceID{cmp.Or(job.GetTenant(), "default"), cmp.Or(job.GetQueue(), "default"), job.GetSequenceKey()}
}

// failedSequences holds the sequences in which an item of a batch has failed. The server
// refuses their later items within one request. This does the same across the requests
// of a batch that was split.
type failedSequences map[sequenceID]bool

// record notes the result of an item.
func (f failedSequences) record(item *carillonv1.CreateJobRequest, result *carillonv1.BatchCreateJobsResult) {
	if result.GetReceipt() == nil && item.GetJob().GetSequenceKey() != "" {
		f[sequenceOf(item.GetJob())] = true
	}
}

// withhold replaces the items of failed sequences with empty ones, which create nothing
// and keep the indexes of the others. It returns the indexes that it replaced.
func (f failedSequences) withhold(items []*carillonv1.CreateJobRequest) (withheld []int) {
	for i, item := range items {
		if len(f) > 0 && f[sequenceOf(item.GetJob())] {
			items[i], withheld = &carillonv1.CreateJobRequest{}, append(withheld, i)
		}
	}
	return withheld
}

func earlierItemFailed() *carillonv1.ItemError {
	return &carillonv1.ItemError{
		Code: connect.CodeFailedPrecondition.String(), Field: "job.sequence_key",
		Message: "an earlier item of the same sequence failed; send them again in order",
	}
}
