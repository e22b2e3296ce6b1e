package client

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// SignalJob sends a signal to a one-shot job, whose handler receives it with package
// durable. The signal may precede the wait. Repeating it succeeds, and the same name with
// another payload gives [ErrAlreadyExists]. A job that has ended, other than as a dead
// letter, refuses new signals with [ErrFailedPrecondition].
func (c *Client) SignalJob(ctx context.Context, req *carillonv1.SignalJobRequest) (*carillonv1.SignalJobResponse, error) {
	return unary(ctx, c, standard, c.journals.SignalJob, req)
}

// SignalExecution is like [Client.SignalJob], but can also reach an occurrence of a
// recurring job or a workflow's step.
func (c *Client) SignalExecution(ctx context.Context, req *carillonv1.SignalExecutionRequest) (*carillonv1.SignalExecutionResponse, error) {
	return unary(ctx, c, standard, c.journals.SignalExecution, req)
}

// GetJournal iterates over an execution's durable steps and signals, oldest first. It
// pages like [Client.ListJobs].
func (c *Client) GetJournal(ctx context.Context, req *carillonv1.GetJournalRequest) iter.Seq2[*carillonv1.JournalEntry, error] {
	return paging.Items(pages(ctx, c, standard, c.journals.GetJournal, req), (*carillonv1.GetJournalResponse).GetEntries)
}
