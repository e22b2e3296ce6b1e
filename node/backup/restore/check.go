package restore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

// The check files check the shards of a full backup or a continuous archive without a cluster, for carillon backup verify. read.go loads
// them for carillon backup undelete.
//
// check.Shard needs random access, so a shard is loaded into a temporary store on disk. That store is always encrypted, with a key that
// exists only in memory, so that even a killed process leaves nothing readable behind. Calls are independent and may be concurrent.

const (
	cacheBytes = 32 << 20
	// memTableBytes holds several batches of a replay. Other rows are imported as whole tables.
	memTableBytes = 16 << 20
	jobsPerPage   = 100
)

// Rules that only apply to a backup. The others are those of check.Shard.
const (
	ruleSlot     = "slot"
	ruleManifest = "manifest"
)

// CheckOptions configures a check.
type CheckOptions struct {
	// TempDir is where the temporary store is created. It needs room for one shard. Default: os.TempDir.
	TempDir string
	// OnFatal is called if the temporary store fails in the background, and must end the process. The default panics.
	OnFatal func(error)
	// OnViolation is called for each inconsistency. key is that of the affected row, relative to the shard.
	OnViolation func(rule string, key []byte, detail string)
}

// CheckShard checks one shard of source. It returns an error only if the check could not be completed, and then the violations that it has
// reported must be disregarded. Errors of source are wrapped.
func CheckShard(ctx context.Context, source archive.Source, shard archive.Shard, options CheckOptions) error {
	slots := source.Description().Slots
	if err := checkLevel(shard); err != nil {
		return err
	}
	if len(slots) != keys.Slots {
		return fmt.Errorf("the backup's slot map has %d slots instead of %d", len(slots), keys.Slots)
	}
	return withStore(options.TempDir, options.OnFatal, func(engine store.Engine) error {
		report := func(v check.Violation) { options.OnViolation(v.Rule, v.Key, v.Detail) }
		if err := load(ctx, source, shard.ID, engine, report); err != nil {
			return err
		}
		rows := store.NewReader(engine, shard.ID)
		rows.Together(func() { checkRows(cancelableReader{rows, ctx}, shard, slots, report) })
		return errors.Join(rows.Err(), ctx.Err())
	})
}

func checkLevel(shard archive.Shard) error {
	if shard.Level > bound.MaxLevel {
		return fmt.Errorf("it has state machine level %d, and this program supports up to level %d; use a newer carillon", shard.Level, bound.MaxLevel)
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
func load(ctx context.Context, source archive.Source, shard uint32, engine store.Engine, report func(check.Violation)) (err error) {
	rows, err := engine.NewImport(store.Span(shard))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Abort()) }()
	var stored []byte
	err = source.ReadShard(ctx, shard, func(key, value []byte) error {
		// check.Shard does not look at the kinds of rows that are local to a replica.
		if len(key) == 0 || key[0] < 'a' || key[0] > 'z' || key[0] == keys.KindEvent {
			report(check.Violation{Rule: check.RuleRow, Key: append([]byte(nil), key...), Detail: "a backup must not contain this kind of row"})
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

func checkRows(r rows.Reader, shard archive.Shard, slots []uint32, report func(check.Violation)) {
	defer func() {
		switch p := recover().(type) {
		case nil, keys.CorruptRow: // check.Shard has reported the row
		default:
			panic(p)
		}
	}()
	check.Shard(r, func(v check.Violation) {
		if v.Rule != check.RuleEvents { // a backup has no events
			report(v)
		}
	})
	if jobs := rows.ReadMeta(r).GetJobs(); jobs != shard.Jobs {
		report(check.Violation{
			Rule: ruleManifest, Key: keys.Meta(), Detail: fmt.Sprintf("the shard counts %d jobs, but the manifest says %d", jobs, shard.Jobs),
		})
	}
	checkSlots(r, shard.ID, slots, report)
}

// checkSlots reports the jobs whose slot belongs to another shard, where requests would look for them.
func checkSlots(rows rows.Reader, shard uint32, slots []uint32, report func(check.Violation)) {
	for from := (keys.JobRef{}); ; {
		page := query.JobRowsFrom(rows, from, jobsPerPage)
		for _, job := range page {
			if slot := keys.Slot(job.Tenant, job.JobID); slots[slot] != shard {
				report(check.Violation{
					Rule: ruleSlot, Key: keys.Job(job.Tenant, job.JobID),
					Detail: fmt.Sprintf("job %q of tenant %q has slot %d, which belongs to shard %d", job.JobID, job.Tenant, slot, slots[slot]),
				})
			}
			from = keys.JobRef{Tenant: job.Tenant, JobID: job.JobID + "\x01"} // the lowest id above this one
		}
		if len(page) < jobsPerPage {
			return
		}
	}
}

// cancelableReader finds no more rows once its context has ended, which ends a check quickly.
type cancelableReader struct {
	rows rows.Reader
	ctx  context.Context
}

// Get implements rows.Reader.
func (r cancelableReader) Get(key []byte) (value []byte, ok bool) { return r.rows.Get(key) }

// Scan implements rows.Reader.
func (r cancelableReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.rows.Scan(start, end, func(key, value []byte) bool { return r.ctx.Err() == nil && fn(key, value) })
}
