package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// A base is read in pages of basePageBytes, each with an iterator of its own, because an open iterator pins files. The pause
	// after a page is twice as long as the page took, so a base uses at most a third of a core. Time beyond maxPageTime is assumed
	// to have been spent waiting for the archive.
	basePageBytes = 1 << 20
	maxPageTime   = 50 * time.Millisecond
	// maxBaseBackOff limits the delay after a shard's base has failed, which begins at one round and doubles.
	maxBaseBackOff = 10 * time.Minute
)

// errNotServing means that the shard has moved, has been split or has no quorum. It is not a failure of the archive.
var errNotServing = errors.New("the shard cannot be read on this node")

// baseUploader uploads the bases of the shards that this node leads. One that has begun is finished even if the leadership moves.
type baseUploader struct {
	*shared
	retries map[uint32]retry
	// replaced has the last base of each shard that this node has replaced for a new key. If this node's clock is behind, the names
	// alone do not show that.
	replaced map[uint32]string
}

// retry delays the next base of a shard whose last one has failed.
type retry struct {
	err     error
	backOff time.Duration
	at      time.Time
}

func newBaseUploader(s *shared) *baseUploader {
	return &baseUploader{shared: s, retries: map[uint32]retry{}, replaced: map[uint32]string{}}
}

func (u *baseUploader) run(ctx context.Context) {
	for u.wakeBases.Wait(ctx) {
		wasAwaited := false
		for ctx.Err() == nil {
			h := u.history.Load()
			id, ok := u.next()
			if !ok || h == nil || u.roundMS.Load() == 0 {
				break
			}
			wasAwaited = wasAwaited || u.ledger.of(id).awaitsBase()
			u.attempt(ctx, h, id)
		}
		if wasAwaited {
			u.wakeLog.Notify() // the next segment can close the gap
		}
	}
}

// next returns the shard that needs a base most: one that cannot be restored, or else the one with the oldest base.
func (u *baseUploader) next() (id uint32, ok bool) {
	known, nowMS := u.ledger.about(u.led()).shards, u.Local.Clock.Now()
	pending := u.keyChange().pending
	maps.DeleteFunc(known, func(id uint32, p progress) bool {
		needsNewKey := p.base.name <= pending[id] && u.replaced[id] != pending[id]
		return p.last == 0 || !needsNewKey && !p.awaitsBase() && p.base.name != "" && nowMS-p.base.fromMS < u.BaseEvery.Milliseconds()
	})
	for _, r := range u.reports.valid() {
		delete(known, r.uploading)
	}
	for id, r := range u.retries {
		if _, isDue := known[id]; !isDue {
			u.endRetries(id)
		} else if time.Now().Before(r.at) {
			delete(known, id)
		}
	}
	if len(known) == 0 {
		return 0, false
	}
	age := func(id uint32) int64 {
		if known[id].awaitsBase() {
			return -1
		}
		return known[id].base.fromMS
	}
	return slices.MinFunc(slices.Sorted(maps.Keys(known)), func(a, b uint32) int { return cmp.Compare(age(a), age(b)) }), true
}

func (u *baseUploader) endRetries(id uint32) {
	delete(u.retries, id)
	if !slices.ContainsFunc(slices.Collect(maps.Values(u.retries)), func(r retry) bool { return !errors.Is(r.err, errNotServing) }) {
		u.failures.set(writingBases, nil)
	}
}

func (u *baseUploader) attempt(ctx context.Context, h *archive.History, id uint32) {
	u.uploading.Store(id)
	u.announce()
	defer u.announce()
	defer u.uploading.Store(0)
	began, replaces := time.Now(), u.keyChange().pending[id]
	base, err := u.upload(ctx, h, id)
	if err != nil {
		backOff := u.Every
		if !errors.Is(err, errNotServing) {
			backOff = min(max(2*u.retries[id].backOff, backOff), maxBaseBackOff)
			u.failures.note(ctx, writingBases, fmt.Errorf("the base of shard %d: %w", id, err))
		}
		u.retries[id] = retry{err, backOff, time.Now().Add(backOff)}
		return
	}
	u.endRetries(id)
	u.replaced[id] = replaces
	u.uploadedBytes.Add(uint64(base.File.Size))
	u.ledger.learn(knowledge{history: h.ID, shards: map[uint32]progress{id: progressOfBase(base)}})
	u.uploaded.Store(id)
	u.Logger.Info("archived a base", "shard", id, "index", base.Index, "bytes", base.File.Size, "took", time.Since(began).Round(time.Millisecond).String())
}

func (u *baseUploader) upload(ctx context.Context, h *archive.History, id uint32) (_ archive.Base, err error) {
	timeMS := u.Local.Clock.Now()
	before, _ := u.Local.Host.StatusOf(id)
	reading, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()
	if !u.Local.Clock.MayFire() || u.Local.Host.Read(reading, id, false) != nil {
		return archive.Base{}, errNotServing
	}
	snapshot, err := u.Local.Engine.NewSnapshot()
	if err != nil {
		return archive.Base{}, err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	s, err := openShard(snapshot, id)
	if err != nil {
		return archive.Base{}, err
	}
	if after, _ := u.Local.Host.StatusOf(id); s == nil || s.meta.GetSeal() != nil || after.ReplicaID != before.ReplicaID {
		return archive.Base{}, errNotServing
	}
	base := archive.Base{
		Shard: id, ShardHistory: s.meta.GetHistory(), Index: s.log.Applied, Term: s.log.Term, Chain: s.log.Chain,
		CoveredMS: timeMS, ClockMS: s.meta.GetClockMs(), Level: max(1, s.meta.GetLevel()), Jobs: s.meta.GetJobs(),
	}
	if base.Checksum, err = s.checksumOf(base.Index); err != nil {
		return archive.Base{}, err
	}
	return h.WriteBase(ctx, base, func(add func(key, value []byte) error) error {
		return u.scan(ctx, h, store.NewReader(snapshot, id), add)
	})
}

// scan passes all replicated rows to add.
func (u *baseUploader) scan(ctx context.Context, h *archive.History, rows *store.Reader, add func(key, value []byte) error) error {
	wasDiskLow := u.IsDiskLow()
	for start := []byte{'a'}; ; {
		began := time.Now()
		next, err := scanPage(rows, start, add)
		switch {
		case err != nil || next == nil:
			return err
		case u.IsDiskLow() && !wasDiskLow:
			return errors.New("the disk has reached its reserve, so the snapshot was closed to free the rows that have been deleted since")
		case u.ledger.about(nil).history != h.ID:
			return errNotServing
		}
		if err := loop.Sleep(ctx, 2*min(time.Since(began), maxPageTime)); err != nil {
			return err
		}
		start = next
	}
}

// scanPage passes one page of rows to add, and returns the first key of the next, or nil after the last.
func scanPage(rows *store.Reader, start []byte, add func(key, value []byte) error) (next []byte, err error) {
	size := 0
	rows.Scan(start, []byte{'z' + 1}, func(key, value []byte) bool {
		if size >= basePageBytes {
			next = key
			return false
		}
		size += len(key) + len(value)
		err = add(key, value)
		return err == nil
	})
	return next, cmp.Or(err, rows.Err())
}
