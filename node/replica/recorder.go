package replica

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

// recorder is the rows.State that a machine uses while an entry is applied. It adds every write to the hash chain.
type recorder struct {
	rows *store.Shard
	hash xxhash.Digest
	// writes counts the rows that the current entry has set or deleted.
	writes int
}

var _ rows.State = (*recorder)(nil)

// begin starts the hash of entry e, continuing from the previous value of the chain.
func (s *recorder) begin(chain uint64, e *raftpb.Entry) {
	s.writes = 0
	s.hash.Reset()
	s.number(chain)
	s.number(e.GetIndex())
	s.number(e.GetTerm())
	s.bytes(e.Data)
}

func (s *recorder) sum() uint64 { return s.hash.Sum64() }

func (s *recorder) Get(key []byte) ([]byte, bool) { return s.rows.Get(key) }

func (s *recorder) Scan(start, end []byte, fn func(key, value []byte) bool) {
	s.rows.Scan(start, end, fn)
}

func (s *recorder) Set(key, value []byte) {
	s.bytes(key)
	s.bytes(value)
	s.writes++
	s.rows.Set(key, value)
}

func (s *recorder) Delete(key []byte) {
	s.bytes(key)
	s.number(1)
	s.writes++
	s.rows.Delete(key)
}

func (s *recorder) DeleteRange(start, end []byte) {
	s.bytes(start)
	s.bytes(end)
	s.number(2)
	s.rows.DeleteRange(start, end)
}

func (s *recorder) number(v uint64) {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], v)
	_, _ = s.hash.Write(b[:]) // never fails
}

func (s *recorder) bytes(v []byte) {
	s.number(uint64(len(v)))
	_, _ = s.hash.Write(v) // never fails
}
