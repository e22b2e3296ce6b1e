package client

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/internal/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var _ journal.Scope = handlerScope{}

func (s handlerScope) Attempt() *journal.Attempt { return &s.execution.journal }
func (s handlerScope) ExecutionID() string       { return s.execution.id }
func (s handlerScope) Interrupted() error        { return context.Cause(s.execution.ctx) }

func (s handlerScope) Load() (map[string]*carillonv1.JournalEntry, error) {
	c, e, entries := s.run.worker.client, s.execution, map[string]*carillonv1.JournalEntry{}
	if !e.hasJournal {
		return entries, nil
	}
	req := &carillonv1.LoadJournalRequest{Id: e.id, LeaseToken: e.token}
	err := retryTransient(e.ctx, func() error {
		for entry, err := range paging.Items(pages(e.ctx, c, standard, c.journals.LoadJournal, req), (*carillonv1.LoadJournalResponse).GetEntries) {
			if err != nil {
				return err
			}
			entries[entry.GetName()] = entry
		}
		return nil
	})
	if isFinal(err) && errors.Is(err, ErrFailedPrecondition) {
		err = s.run.loseLease(e)
	}
	return entries, err
}

// Record outlasts the handler's context by recordGrace, so that a function which has finished need not run again.
func (s handlerScope) Record(item *carillonv1.RecordJournalItem) (entry *carillonv1.JournalEntry, isPermanent bool, err error) {
	e := s.execution
	item.ExecutionId, item.LeaseToken = e.id, e.token
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(e.ctx, func() { time.AfterFunc(recordGrace, cancel) })()
	var result *carillonv1.RecordJournalResult
	err = retryTransient(ctx, func() error {
		w := &journalWrite{item: item, done: make(chan error, 1)}
		if err := s.run.journalWrites.Add(w); err != nil {
			return err
		}
		select {
		case err := <-w.done:
			result = w.result
			return err
		case <-ctx.Done():
			return s.Interrupted()
		}
	})
	switch {
	case err != nil:
		return nil, errors.Is(err, ErrInvalid), err
	case result.GetLeaseLost():
		return nil, false, s.run.loseLease(e)
	case result.GetEntry() == nil:
		return nil, false, errors.New("the server sent neither an entry nor an error")
	case item.GetRun() != nil && !result.GetDuplicate():
		result.Entry.Result = item.GetRun().GetResult()
	}
	return result.GetEntry(), false, nil
}

// retryTransient calls try until it succeeds, fails permanently or ctx ends. An expired token may be replaced, so it is transient.
func retryTransient(ctx context.Context, try func() error) error {
	for tries := 1; ; tries++ {
		err := try()
		failed, ok := errors.AsType[*Error](err)
		if !ok || !failed.retryable(true) && !failed.Is(ErrUnauthenticated) || !sleep(ctx, backoff(tries, failed.RetryAfter)) {
			return err
		}
	}
}

// journalWrite is one try of a journal entry. Its result is set before done, which is buffered, receives nil.
type journalWrite struct {
	item   *carillonv1.RecordJournalItem
	result *carillonv1.RecordJournalResult
	done   chan error
}

func (w *journalWrite) Bytes() int { return w.item.SizeVT() + 8 }

// sendJournalWrites calls RecordJournal. It splits a request that is invalid or too large for a proxy, so that one handler's item
// cannot fail the others.
func (r *run) sendJournalWrites(batch []*journalWrite) {
	c, req := r.worker.client, &carillonv1.RecordJournalRequest{}
	for _, w := range batch {
		req.Items = append(req.Items, w.item)
	}
	res, err := unary(r.atHome(r.work), c, standard, c.journals.RecordJournal, req)
	switch {
	case len(batch) > 1 && errors.Is(err, ErrInvalid):
		r.sendJournalWrites(batch[:len(batch)/2])
		r.sendJournalWrites(batch[len(batch)/2:])
		return
	case err == nil && len(res.GetResults()) != len(batch):
		err = errors.New("the server sent the wrong number of results")
	}
	r.journalWrites.Expect(len(batch)) // handlers with consecutive steps
	for i, w := range batch {
		if err != nil {
			w.done <- err
		} else if w.result = res.Results[i]; w.result.GetError() != nil {
			w.done <- newItemError(w.result.GetError())
		} else {
			w.done <- nil
		}
	}
}

// settle waits for the attempt's durable calls. It returns their failure or suspension if there is one, and otherwise err, which
// is the handler's.
func (e *Execution) settle(err error) error {
	switch end := e.journal.Wait(err); {
	case end.IsPermanent:
		return NonRetryable(end.Failure)
	case end.Failure != nil:
		return end.Failure
	case len(end.Awaits) > 0:
		return &snoozed{awaits: end.Awaits, awaitsAll: end.AwaitsAll}
	}
	return err
}

// settling shows middleware the attempt's real outcome, even if next has ignored the error of a durable call.
func settling(next Handler) Handler {
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		result, err := next(ctx, e)
		if scope, ok := ctx.Value(scopeKey{}).(handlerScope); ok { // middleware may have replaced e
			err = scope.execution.settle(err)
		}
		return result, err
	}
}
