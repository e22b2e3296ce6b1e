package audit

import (
	"crypto/rand"
	"encoding/binary"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The limits of a record's fields. Together they stay below bound.MaxAuditRecordBytes.
const (
	// maxLongBytes applies to the target and the detail, maxActorBytes to the actor, and maxShortBytes to the other fields.
	maxLongBytes  = 1024
	maxActorBytes = 512
	maxShortBytes = 128
)

// newRecord returns the record of an action, without an outcome.
func newRecord(id []byte, atMS int64, node string, a access.Action) *storagev1.AuditRecord {
	return &storagev1.AuditRecord{
		Id: id, AtMs: atMS, Category: int32(a.Category), Count: 1,
		Actor: truncate(a.Caller.Identity, maxActorBytes), Address: truncate(a.Caller.Address, maxShortBytes),
		Action: truncate(a.Name, maxShortBytes), Target: truncate(a.Target, maxLongBytes), Detail: truncate(a.Detail, maxLongBytes),
		RequestId: truncate(a.RequestID, maxShortBytes), Node: truncate(node, maxShortBytes),
	}
}

// withOutcome returns a copy of rec with an outcome. rec itself may still be in use by a write.
func withOutcome(rec *storagev1.AuditRecord, outcome string) *storagev1.AuditRecord {
	rec = proto.CloneOf(rec)
	rec.Outcome = truncate(outcome, maxShortBytes)
	return rec
}

// truncate returns s as valid UTF-8 of at most limit bytes. An ellipsis marks text that was cut.
func truncate(s string, limit int) string {
	const mark = "…"
	s = strings.ToValidUTF8(s, "\uFFFD")
	if len(s) <= limit {
		return s
	}
	end := limit - len(mark)
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + mark
}

// idSource makes record ids. An id is a sequence number, which orders the records of one millisecond, followed by random bytes that
// distinguish processes. It is safe for concurrent use.
type idSource struct {
	sequence atomic.Uint64
	process  [8]byte
}

func newIDSource() *idSource {
	s := &idSource{}
	// Starting from the real time keeps the order across restarts, even if the node's clock is virtual and stands still.
	s.sequence.Store(uint64(time.Now().UnixNano()))
	_, _ = rand.Read(s.process[:]) // never fails
	return s
}

func (s *idSource) next() []byte {
	return append(binary.BigEndian.AppendUint64(nil, s.sequence.Add(1)), s.process[:]...)
}
