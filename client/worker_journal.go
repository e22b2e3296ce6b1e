package client

import (
	"context"
	"errors"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s handlerScope) Load() (entries []*carillonv1.JournalEntry, status *carillonv1.JournalStatus, err error) {
	c, e := s.run.worker.client, s.execution
	if !e.hasJournal {
		return nil, nil, nil
	}
	req := &carillonv1.LoadJournalRequest{Id: e.id, LeaseToken: e.token, UnderstandsFailures: true}
	err = retryTransient(e.ctx, func() error {
		entries, status = nil, nil
		for page, err := range pages(e.ctx, c, standard, c.journals.LoadJournal, req) {
			if err != nil {
				return err
			}
			entries = append(entries, page.GetEntries()...)
			if status == nil {
				status = page.GetStatus()
			} else {
				status.Cancellation = page.GetStatus().GetCancellation()
			}
		}
		return nil
	})
	return entries, status, s.checkLease(err)
}

// checkLease stops the attempt if err says that its lease has ended.
func (s handlerScope) checkLease(err error) error {
	if isFinal(err) && errors.Is(err, ErrFailedPrecondition) {
		return s.run.loseLease(s.execution)
	}
	return err
}

func (s handlerScope) Await(ctx context.Context, req *carillonv1.AwaitJournalRequest) (res *carillonv1.AwaitJournalResponse, err error) {
	c, e := s.run.worker.client, s.execution
	req.Id, req.LeaseToken = e.id, e.token
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.ctx, cancel)()
	err = retryTransient(ctx, func() (err error) {
		res, err = unaryWaiting(s.run.atHome(ctx), c, req.GetWait().AsDuration(), c.journals.AwaitJournal, req)
		return err
	})
	if err != nil && s.Interrupted() != nil {
		return nil, s.Interrupted()
	}
	return res, s.checkLease(err)
}

// Record outlasts the handler's context by recordGrace, so that a function which has finished need not run again.
func (s handlerScope) Record(item *carillonv1.RecordJournalItem) (result *carillonv1.RecordJournalResult, isPermanent bool, err error) {
	e := s.execution
	item.ExecutionId, item.LeaseToken = e.id, e.token
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(e.ctx, func() { time.AfterFunc(recordGrace, cancel) })()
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
	return result, false, nil
}

// retryTransient calls try until it succeeds, fails permanently or ctx ends. An expired token may be replaced and an old server
// upgraded, so both are transient.
func retryTransient(ctx context.Context, try func() error) error {
	for tries := 1; ; tries++ {
		err := try()
		failed, ok := errors.AsType[*Error](err)
		isTransient := ok && (failed.retryable(true) || failed.Is(ErrUnauthenticated) || failed.Is(ErrServerTooOld))
		if !isTransient || !sleep(ctx, backoff(tries, failed.RetryAfter)) {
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
