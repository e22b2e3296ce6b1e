package integration

import (
	"bytes"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// storedShard is a shard's rows in the data directory of a stopped node. Changes take effect together, in damageShard.
type storedShard struct {
	t     *testing.T
	rows  rows.Reader
	set   func(key, value []byte)
	erase func(key []byte)
}

// damageShard changes the rows of a shard in the data directory of a stopped node.
func damageShard(t *testing.T, dataDir string, shard uint32, damage func(storedShard)) {
	t.Helper()
	engine, err := store.OpenPebble(filepath.Join(dataDir, "pebble"), store.Options{
		Logger: slog.New(slog.DiscardHandler), OnFatal: func(err error) { panic(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	batch := engine.NewBatch()
	damage(storedShard{
		t: t, rows: store.NewReader(engine, shard),
		set:   func(key, value []byte) { batch.Set(store.AppendKey(nil, shard, key), value) },
		erase: func(key []byte) { batch.Delete(store.AppendKey(nil, shard, key)) },
	})
	wait, err := engine.Commit(batch, true)
	if err == nil {
		err = wait()
	}
	if err := errors.Join(err, engine.Close()); err != nil {
		t.Fatal(err)
	}
}

// plantWrongCounter adds 7 to the jobs counter of a shard in the data directory of a stopped node.
func plantWrongCounter(t *testing.T, dataDir string, shard uint32) {
	t.Helper()
	damageShard(t, dataDir, shard, func(s storedShard) { s.miscountJobs(7) })
}

func (s storedShard) miscountJobs(by uint64) {
	s.t.Helper()
	s.editMeta(func(meta *storagev1.Meta) { meta.Jobs += by })
}

func (s storedShard) editMeta(edit func(*storagev1.Meta)) {
	meta := rows.ReadMeta(s.rows)
	edit(meta)
	value, err := meta.MarshalVT()
	if err != nil {
		s.t.Fatal(err)
	}
	s.set(keys.Meta(), value)
}

// loseTimer removes the timer of a job. That of a one-shot job holds its execution.
func (s storedShard) loseTimer(jobID string) {
	s.t.Helper()
	var found []byte
	s.rows.Scan([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1}, func(key, _ []byte) bool {
		if bytes.HasSuffix(key, []byte("\x00"+jobID+"\x00")) {
			found = bytes.Clone(key)
		}
		return found == nil
	})
	if found == nil {
		s.t.Fatalf("job %s has no timer", jobID)
	}
	s.erase(found)
}
