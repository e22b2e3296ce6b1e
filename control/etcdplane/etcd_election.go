package etcdplane

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

// The controller is elected through a single key, which is attached to the lease of the store that holds it. Every
// term creates the key again, so the key's creation revision identifies the term. A write that compares that revision
// is fenced by etcd itself.

// election caches this process's view of the controller election key.
type election struct {
	// wake signals that the key has changed.
	wake chan struct{}

	mu sync.Mutex
	// Guarded by mu. term is this process's term, if any. changed is closed and replaced whenever the key changes.
	term    *control.Term
	changed chan struct{}
}

func (o *election) current() (*control.Term, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.term, o.changed
}

// take records that this process holds the term identified by guard. It returns the existing Term if it already does.
func (o *election) take(guard int64) *control.Term {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.term == nil || control.TermGuard(o.term) != guard {
		if o.term != nil {
			control.EndTerm(o.term)
		}
		o.term = control.NewTerm(guard)
		o.recheck() // The key may already be gone, and keepTerm may have seen that before there was a term to end.
	}
	return o.term
}

// recheck makes keepTerm read the election key.
func (o *election) recheck() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// leave ends a term.
func (o *election) leave(term *control.Term) {
	control.EndTerm(term)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.term == term {
		o.term = nil
	}
}

func (o *election) broadcast() {
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.changed)
	o.changed = make(chan struct{})
}

// Campaign implements Plane. While it waits, keepTerm wakes it after each change of the election key.
func (p *Etcd) Campaign(ctx context.Context) (*control.Term, error) {
	for {
		_, changed := p.election.current()
		term, err := p.campaign(ctx)
		if err != nil {
			return nil, fmt.Errorf("campaign for controller: %w", err)
		}
		if term != nil {
			return term, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("campaign for controller: %w", control.Unavailable(ctx.Err()))
		case <-changed:
		}
	}
}

// campaign takes the election key if it is free, or left over from an earlier lease of this store. It returns a nil
// term if another store holds the key.
func (p *Etcd) campaign(ctx context.Context) (*control.Term, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	store, lease := p.session.identity()
	if store.UUID == "" {
		return nil, control.ErrNotRegistered
	}
	if lease == clientv3.NoLease {
		return nil, control.ErrLapsed
	}
	own := control.EncodeJSON(termRecord{Store: store.UUID, BootID: store.BootID})
	for range control.CASAttempts {
		response, err := p.client().Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision(keyTerm), "=", 0)).
			Then(clientv3.OpPut(keyTerm, own, clientv3.WithLease(lease))).
			Else(clientv3.OpGet(keyTerm)).Commit()
		if isLeaseNotFound(err) {
			p.session.lost(lease)
			return nil, control.ErrLapsed
		}
		if err != nil {
			return nil, control.Unavailable(err)
		}
		if response.Succeeded {
			return p.election.take(response.Header.Revision), nil
		}
		stored := response.Responses[0].GetResponseRange().Kvs[0]
		var record termRecord
		if err := control.DecodeJSON(keyTerm, stored.Value, &record); err != nil {
			return nil, err
		}
		if record.Store != store.UUID {
			return nil, nil
		}
		if record.BootID == store.BootID && clientv3.LeaseID(stored.Lease) == lease {
			return p.election.take(stored.CreateRevision), nil // an earlier attempt won, but its response was lost
		}
		if err := p.dropTerm(ctx, stored.CreateRevision); err != nil {
			return nil, err
		}
	}
	return nil, control.Unavailable(fmt.Errorf("too many conflicting concurrent updates of %s", keyTerm))
}

func (p *Etcd) dropTerm(ctx context.Context, guard int64) error {
	_, err := p.client().Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(keyTerm), "=", guard)).
		Then(clientv3.OpDelete(keyTerm)).Commit()
	if err != nil {
		return control.Unavailable(err)
	}
	return nil
}

func (p *Etcd) Resign(ctx context.Context, term *control.Term) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	p.election.leave(term)
	if err := p.dropTerm(ctx, control.TermGuard(term)); err != nil {
		return fmt.Errorf("resign as controller: %w", err)
	}
	return nil
}

func (p *Etcd) watchElection(ctx context.Context) error {
	f := follower{
		p: p, prefix: keyTerm,
		put:    func(*mvccpb.KeyValue) error { p.election.recheck(); return nil },
		gone:   func(string) error { p.election.recheck(); return nil },
		listed: p.election.recheck,
	}
	return f.run(ctx)
}

// keepTerm reads the election key after every change. It cannot rely on the watch event, which may be older than a
// term that has just been won.
func (p *Etcd) keepTerm(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.election.wake:
		}
		for err := p.checkTerm(ctx); err != nil; err = p.checkTerm(ctx) {
			p.log.Debug("cannot read the controller election key", "error", err)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(watchPause):
			}
		}
		p.election.broadcast()
	}
}

func (p *Etcd) checkTerm(ctx context.Context) error {
	term, _ := p.election.current()
	if term == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keyTerm)
	if err != nil {
		return control.Unavailable(err)
	}
	if len(response.Kvs) == 0 || response.Kvs[0].CreateRevision != control.TermGuard(term) {
		p.election.leave(term)
	}
	return nil
}

// unchangedSince returns the condition that key was last written at revision. Revision 0 means that it does not exist.
func unchangedSince(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// guarded executes op only if term is still current and all guards hold. It returns ErrDeposed if the term has ended,
// and false if a guard failed. A nil term is not checked.
func (p *Etcd) guarded(ctx context.Context, term *control.Term, op clientv3.Op, guards ...clientv3.Cmp) (bool, error) {
	if term != nil {
		guards = append(guards, clientv3.Compare(clientv3.CreateRevision(keyTerm), "=", control.TermGuard(term)))
	}
	response, err := p.client().Txn(ctx).If(guards...).Then(op).Else(clientv3.OpGet(keyTerm)).Commit()
	if err != nil {
		return false, control.Unavailable(err)
	}
	if response.Succeeded || term == nil {
		return response.Succeeded, nil
	}
	stored := response.Responses[0].GetResponseRange().Kvs
	if len(stored) == 0 || stored[0].CreateRevision != control.TermGuard(term) {
		p.election.leave(term)
		return false, control.ErrDeposed
	}
	return false, nil
}
