package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// watchTimeout is how long a watch may go without events or progress notifications before it is restarted.
	watchTimeout = 3 * progressInterval
	// watchPause is the delay between two attempts, which protects an unavailable control plane from a flood of
	// requests. It is well below the one second within which a higher epoch must reach its shard.
	watchPause = 200 * time.Millisecond
)

// follow calls put for every key under prefix and then for every change, and gone for every deleted key, until ctx
// ends. Whenever the watch ends (compaction, cancellation, a closed channel or a timeout), follow lists all keys again
// and compares them with what it has reported, so that no change is missed. An error from put or gone concerns a
// single record and is only logged.
func (p *Etcd) follow(ctx context.Context, prefix string, put func(*mvccpb.KeyValue) error, gone func(string) error) error {
	f := follower{p: p, prefix: prefix, put: put, gone: gone, listed: func() {}}
	return f.run(ctx)
}

func (f *follower) run(ctx context.Context) error {
	f.reported = map[string]int64{}
	for {
		err := f.once(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		f.p.log.Debug("restarting control plane watch", "prefix", f.prefix, "error", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(watchPause):
		}
	}
}

type follower struct {
	p      *Etcd
	prefix string
	put    func(*mvccpb.KeyValue) error
	gone   func(string) error
	// listed is called after each listing. A key that was created and deleted while no watch ran is not reported otherwise.
	listed func()
	// reported holds the last reported revision of each existing key.
	reported map[string]int64
}

// once lists all keys and then follows their changes until the watch ends. It always returns an error.
func (f *follower) once(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	client := f.p.client()
	revision, err := f.list(ctx, client)
	if err != nil {
		return err
	}
	f.listed()
	// Without WithRequireLeader, a watch on a partitioned remote member would stay open and deliver nothing.
	changes := client.Watch(clientv3.WithRequireLeader(ctx), f.prefix,
		clientv3.WithPrefix(), clientv3.WithRev(revision+1), clientv3.WithProgressNotify())
	timeout := time.NewTimer(watchTimeout)
	defer timeout.Stop()
	for {
		select {
		case response, ok := <-changes:
			if !ok {
				return errors.New("watch closed")
			}
			// Compaction is an error too.
			if err := response.Err(); err != nil {
				return fmt.Errorf("watch: %w", err)
			}
			for _, event := range response.Events {
				f.notify(event)
			}
			timeout.Reset(watchTimeout)
		case <-ctx.Done(): // the client may not close the channel while no member is reachable
			return ctx.Err()
		case <-timeout.C:
			return errors.New("watch timed out without a progress notification")
		}
	}
}

// list reports what has changed since the last report, and returns the revision that it read.
func (f *follower) list(ctx context.Context, client *clientv3.Client) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := client.Get(ctx, f.prefix, clientv3.WithPrefix())
	if err != nil {
		return 0, fmt.Errorf("list: %w", err)
	}
	exists := make(map[string]bool, len(response.Kvs))
	for _, kv := range response.Kvs {
		exists[string(kv.Key)] = true
		f.notifyPut(kv)
	}
	for _, key := range slices.Sorted(maps.Keys(f.reported)) {
		if !exists[key] {
			f.notifyGone(key)
		}
	}
	return response.Header.Revision, nil
}

func (f *follower) notify(event *clientv3.Event) {
	if event.Type == clientv3.EventTypeDelete {
		f.notifyGone(string(event.Kv.Key))
		return
	}
	f.notifyPut(event.Kv)
}

func (f *follower) notifyPut(kv *mvccpb.KeyValue) {
	key := string(kv.Key)
	if f.reported[key] == kv.ModRevision {
		return
	}
	f.reported[key] = kv.ModRevision
	if err := f.put(kv); err != nil {
		f.p.log.Error("cannot process a control plane record", "key", key, "error", err)
	}
}

func (f *follower) notifyGone(key string) {
	delete(f.reported, key)
	if err := f.gone(key); err != nil {
		f.p.log.Error("cannot process a control plane record", "key", key, "error", err)
	}
}
