package membership

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// leaveRetry is the pause between attempts to remove this node's own member.
const leaveRetry = 250 * time.Millisecond

// RemoveMember removes the etcd member of a store, if it has one. Errors: control.ErrBusy, control.ErrUnavailable.
//
// If the store is this node's, it retries until ctx ends, because the node is about to stop and the caller may know no other.
func (m *Member) RemoveMember(ctx context.Context, store string) error {
	if store != m.dir.Ident().StoreUUID {
		return m.Members().RemoveMember(ctx, store)
	}
	for {
		err := m.removeOwnMember(ctx)
		if !errors.Is(err, control.ErrBusy) && !errors.Is(err, control.ErrUnavailable) {
			return err
		}
		stopped := loop.Sleep(ctx, leaveRetry)
		if stopped != nil {
			return err
		}
	}
}

// removeOwnMember asks the other members to remove this node's. The member itself might stop before it learns the result.
func (m *Member) removeOwnMember(ctx context.Context) error {
	store := m.dir.Ident().StoreUUID
	etcd := m.etcd.Load()
	if etcd == nil {
		return m.remote.Load().RemoveMember(ctx, store)
	}
	others, err := m.dialOtherMembers(etcd)
	if err != nil {
		return err
	}
	defer others.Close()
	return others.RemoveMember(ctx, store)
}
