// Package backupcheck checks the shards of a full backup or a continuous archive without a cluster, for carillon backup verify.
// It also loads them for carillon backup undelete.
//
// fsm.Check needs random access, so a shard is loaded into a temporary store on disk. That store is always encrypted, with a key that
// exists only in memory, so that even a killed process leaves nothing readable behind. Calls are independent and may be concurrent.
package backupcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backup"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	cacheBytes = 32 << 20
	// memTableBytes holds several batches of a replay. Other rows are imported as whole tables.
	memTableBytes = 16 << 20
	jobsPerPage   = 100
)

// Rules that only apply to a backup. The others are those of fsm.Check.
const (
	ruleSlot     = "slot"
	ruleManifest = "manifest"
)

// Options configures a check.
type Options struct {
	// TempDir is where the temporary store is created. It needs room for one shard. Default: os.TempDir.
	TempDir string
	// OnFatal is called if the temporary store fails in the background, and must end the process. The default panics.
	OnFatal func(error)
	// OnViolation is called for each inconsistency. key is that of the affected row, relative to the shard.
	OnViolation func(rule string, key []byte, detail string)
}

// Shard checks one shard of source. It returns an error only if the check could not be completed, and then the violations that it has
// reported must be disregarded. Errors of source are wrapped.
func Shard(ctx context.Context, source backup.Source, shard backup.Shard, options Options) error {
	slots := source.Description().Slots
	if err := checkLevel(shard); err != nil {
		return err
	}
	if len(slots) != fsm.Slots {
		return fmt.Errorf("the backup's slot map has %d slots instead of %d", len(slots), fsm.Slots)
	}
	return withStore(options.TempDir, options.OnFatal, func(engine store.Engine) error {
		report := func(v fsm.Violation) { options.OnViolation(v.Rule, v.Key, v.Detail) }
		if err := load(ctx, source, shard.ID, engine, report); err != nil {
			return err
		}
		rows := store.NewReader(engine, shard.ID)
		rows.Together(func() { check(cancelableReader{rows, ctx}, shard, slots, report) })
		return errors.Join(rows.Err(), ctx.Err())
	})
}

func checkLevel(shard backup.Shard) error {
	if shard.Level > fsm.MaxLevel {
		return fmt.Errorf("it has state machine level %d, and this program supports up to level %d; use a newer carillon", shard.Level, fsm.MaxLevel)
	}
	return nil
}

// withStore calls use with an empty store below tempDir, and removes that afterwards.
func withStore(tempDir string, onFatal func(error), use func(store.Engine) error) (err error) {
	dir, err := os.MkdirTemp(tempDir, "carillon-verify-")
	if err != nil {
		return fmt.Errorf("create a temporary store: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	engine, err := openStore(dir, onFatal)
	if err != nil {
		return fmt.Errorf("create a temporary store: %w", err)
	}
	defer func() { err = errors.Join(err, engine.Close()) }()
	return use(engine)
}

func openStore(dir string, onFatal func(error)) (*store.Pebble, error) {
	options := store.Options{CacheBytes: cacheBytes, MemTableBytes: memTableBytes, EncryptionKey: make([]byte, store.EncryptionKeyBytes)}
	_, _ = rand.Read(options.EncryptionKey) // it never fails
	if onFatal != nil {
		options.OnFatal = func(err error) { onFatal(errors.Join(err, os.RemoveAll(dir))) }
	}
	return store.OpenPebble(dir, options)
}

// load copies a shard's rows to engine.
func load(ctx context.Context, source backup.Source, shard uint32, engine store.Engine, report func(fsm.Violation)) (err error) {
	rows, err := engine.NewImport(store.Span(shard))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Abort()) }()
	var stored []byte
	err = source.ReadShard(ctx, shard, func(key, value []byte) error {
		// fsm.Check does not look at the kinds of rows that are local to a replica.
		if len(key) == 0 || key[0] < 'a' || key[0] > 'z' || key[0] == fsm.KindEvent {
			report(fsm.Violation{Rule: fsm.RuleRow, Key: append([]byte(nil), key...), Detail: "a backup must not contain this kind of row"})
			return nil
		}
		stored = store.AppendKey(stored[:0], shard, key)
		return rows.Set(stored, value)
	})
	if err != nil {
		return err
	}
	return engine.Install(rows)
}

func check(rows fsm.Reader, shard backup.Shard, slots []uint32, report func(fsm.Violation)) {
	defer func() {
		switch p := recover().(type) {
		case nil, fsm.CorruptRow: // fsm.Check has reported the row
		default:
			panic(p)
		}
	}()
	fsm.Check(rows, func(v fsm.Violation) {
		if v.Rule != fsm.RuleEvents { // a backup has no events
			report(v)
		}
	})
	if jobs := fsm.ReadMeta(rows).GetJobs(); jobs != shard.Jobs {
		report(fsm.Violation{
			Rule: ruleManifest, Key: fsm.MetaKey(), Detail: fmt.Sprintf("the shard counts %d jobs, but the manifest says %d", jobs, shard.Jobs),
		})
	}
	checkSlots(rows, shard.ID, slots, report)
}

// checkSlots reports the jobs whose slot belongs to another shard, where requests would look for them.
func checkSlots(rows fsm.Reader, shard uint32, slots []uint32, report func(fsm.Violation)) {
	for from := (fsm.JobRef{}); ; {
		page := fsm.JobRowsFrom(rows, from, jobsPerPage)
		for _, job := range page {
			if slot := fsm.Slot(job.Tenant, job.JobID); slots[slot] != shard {
				report(fsm.Violation{
					Rule: ruleSlot, Key: fsm.JobKey(job.Tenant, job.JobID),
					Detail: fmt.Sprintf("job %q of tenant %q has slot %d, which belongs to shard %d", job.JobID, job.Tenant, slot, slots[slot]),
				})
			}
			from = fsm.JobRef{Tenant: job.Tenant, JobID: job.JobID + "\x01"} // the lowest id above this one
		}
		if len(page) < jobsPerPage {
			return
		}
	}
}

// cancelableReader finds no more rows once its context has ended, which ends a check quickly.
type cancelableReader struct {
	rows fsm.Reader
	ctx  context.Context
}

// Get implements fsm.Reader.
func (r cancelableReader) Get(key []byte) (value []byte, ok bool) { return r.rows.Get(key) }

// Scan implements fsm.Reader.
func (r cancelableReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.rows.Scan(start, end, func(key, value []byte) bool { return r.ctx.Err() == nil && fn(key, value) })
}
