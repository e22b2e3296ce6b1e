package propose

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// This file derives the ids and request hashes that make retries idempotent. They are stored, so their derivation must never change.

// NewID returns a random id.
func NewID() string {
	var b [16]byte
	// Read never fails: it crashes the process if the system has no randomness.
	_, _ = rand.Read(b[:])
	return idhash.Encode(b)
}

// JobIDFromKey is the id of a job that was created with a key and without an id.
func JobIDFromKey(tenant, key string) string {
	if id, ok := jobid.FromKey(key); ok {
		return id
	}
	return idhash.Derive("job-key", tenant, key)
}

// JobIDFromBatch is the id of a job that was created in a batch with a request id, without an id and a key of its own.
func JobIDFromBatch(tenant, requestID string, index int) string {
	return idhash.Derive("job-batch", tenant, requestID, strconv.Itoa(index))
}

// DiscriminatorFromKey returns the value that distinguishes one trigger of a job from the others. It becomes part of the
// execution id, so a key with characters that ids do not allow is replaced by its hash.
func DiscriminatorFromKey(key string) string {
	for i := range len(key) {
		if !validate.IsNameByte(key[i]) {
			return idhash.Derive("trigger-key", key)
		}
	}
	return key
}

// marshaler is a storage message: its encoding has sorted lists in place of maps and a stable field order.
type marshaler interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
}

// hashBuffers saves an allocation for each request of ordinary size.
var hashBuffers = sync.Pool{New: func() any { return new([1024]byte) }}

// HashOf returns the 16-byte hash that distinguishes a retry from a different request with the same identity. It covers the
// validated request with defaults filled in, so an explicit default equals an omitted one.
func HashOf(domain string, m marshaler) []byte {
	prefix, size := "carillon/"+domain+"/1\x00", m.SizeVT()
	buf := hashBuffers.Get().(*[1024]byte)
	defer hashBuffers.Put(buf)
	b := slices.Grow(append(buf[:0], prefix...), size)[:len(prefix)+size]
	if _, err := m.MarshalToSizedBufferVT(b[len(prefix):]); err != nil {
		panic("marshal own message: " + err.Error())
	}
	sum := sha256.Sum256(b)
	return sum[:16]
}

// createHashBytes is short because every job's row carries it, and enough because it is only compared with that of a
// request under the same id.
const createHashBytes = 8

// HashCreate hashes a create whose Hash is not set yet. Trace headers are excluded, because a retry may belong to another
// trace. The two results are independent hashes, one for a job without safe defaults and one for a job with them.
func HashCreate(c *storagev1.CreateJob) (former, safe []byte) {
	if headers := c.Template.GetHeaders(); slices.ContainsFunc(headers, isTraceHeader) {
		c.Template.Headers = withoutTrace(headers)
		defer func() { c.Template.Headers = headers }()
	}
	sum := HashOf("create", c)
	return sum[:createHashBytes], sum[createHashBytes:]
}

// isTraceHeader reports whether a header is one of the W3C's trace context.
func isTraceHeader(kv *storagev1.KeyValue) bool {
	return kv.Key == "traceparent" || kv.Key == "tracestate"
}

func withoutTrace(headers []*storagev1.KeyValue) []*storagev1.KeyValue {
	return slices.DeleteFunc(slices.Clone(headers), isTraceHeader)
}

// HashKey is the hash of an idempotency key that came with an id: never 0, never jobid.KeyInID.
func HashKey(key string) uint64 {
	var buf [256]byte
	sum := sha256.Sum256(idhash.AppendPart(append(buf[:0], "carillon/create-key/1"...), key))
	return binary.BigEndian.Uint64(sum[:8]) | 2
}

// HashUpdate hashes the changes in an update. It excludes the idempotency key and the expected version, which are the
// request's identity and precondition.
func HashUpdate(u *storagev1.UpdateJob) []byte {
	body := u.CloneVT()
	body.IdempotencyKey, body.ExpectedVersion, body.Hash = "", 0, nil
	return HashOf("update", body)
}

// HasTag reports whether a {tag} selects the id's shard, by the rule of keys.Slot.
func HasTag(id string) bool {
	_, rest, _ := strings.Cut(id, "{")
	return strings.IndexByte(rest, '}') > 0
}
