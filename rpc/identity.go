package rpc

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// idDigits is the alphabet of generated ids. It needs no escaping in URLs, shells or file names.
const idDigits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// encodeID encodes 16 random bytes as 16 base-62 digits, or 95 bits. Ids appear in the key of every row, so short ids save
// disk space. The chance of any collision among a billion jobs is below 10^-10, and the second job would be rejected.
func encodeID(b [16]byte) string {
	var id [16]byte
	for half := range 2 {
		n := binary.BigEndian.Uint64(b[8*half:])
		for i := range 8 {
			id[8*half+i] = idDigits[n%62]
			n /= 62
		}
	}
	return string(id[:])
}

// newID returns a random id.
func newID() string {
	var b [16]byte
	// Read never fails: it crashes the process if the system has no randomness.
	_, _ = rand.Read(b[:])
	return encodeID(b)
}

// deriveID computes an id from a domain and identifying parts. The parts are length-prefixed so that the encoding is
// unambiguous. The result must never change between versions, or a retry would create a second job.
func deriveID(domain string, parts ...string) string {
	var buf [512]byte
	b := appendPart(buf[:0], "carillon/"+domain+"/1")
	for _, part := range parts {
		b = appendPart(b, part)
	}
	sum := sha256.Sum256(b)
	return encodeID([16]byte(sum[:16]))
}

func appendPart(b []byte, part string) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(len(part))), part...)
}

// jobIDFromKey is the id of a job that was created with a key and without an id.
func jobIDFromKey(tenant, key string) string { return deriveID("job-key", tenant, key) }

// jobIDFromBatch is the id of a job that was created in a batch with a request id, without an id and a key of its own.
func jobIDFromBatch(tenant, requestID string, index int) string {
	return deriveID("job-batch", tenant, requestID, strconv.Itoa(index))
}

// discriminatorFromKey returns the value that distinguishes one trigger of a job from the others. It becomes part of the
// execution id, so a key with characters that ids do not allow is replaced by its hash.
func discriminatorFromKey(key string) string {
	for i := range len(key) {
		if !isName(key[i]) {
			return deriveID("trigger-key", key)
		}
	}
	return key
}

// marshaler is a storage message: its encoding has sorted lists in place of maps and a stable field order.
type marshaler interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
}

// hashOf returns the 16-byte hash that distinguishes a retry from a different request with the same identity. It covers the
// validated request with defaults filled in, so an explicit default equals an omitted one.
func hashOf(domain string, m marshaler) []byte {
	prefix, size := "carillon/"+domain+"/1\x00", m.SizeVT()
	b := append(make([]byte, 0, len(prefix)+size), prefix...)[:len(prefix)+size]
	if _, err := m.MarshalToSizedBufferVT(b[len(prefix):]); err != nil {
		panic("marshal own message: " + err.Error())
	}
	sum := sha256.Sum256(b)
	return sum[:16]
}

// createHashBytes is short because every job's row carries it, and enough because it is only compared with that of a
// request under the same id.
const createHashBytes = 8

// hashCreate hashes a create whose Hash is not set yet. Trace headers are excluded, because a retry may belong to another
// trace.
func hashCreate(c *storagev1.CreateJob) []byte {
	if headers := c.Template.GetHeaders(); slices.ContainsFunc(headers, isTraceHeader) {
		c.Template.Headers = withoutTrace(headers)
		defer func() { c.Template.Headers = headers }()
	}
	return hashOf("create", c)[:createHashBytes]
}

// isTraceHeader reports whether a header is one of the W3C's trace context.
func isTraceHeader(kv *storagev1.KeyValue) bool {
	return kv.Key == "traceparent" || kv.Key == "tracestate"
}

func withoutTrace(headers []*storagev1.KeyValue) []*storagev1.KeyValue {
	return slices.DeleteFunc(slices.Clone(headers), isTraceHeader)
}

// keyInID is the key hash of a job whose id was derived from its idempotency key.
const keyInID = 1

// hashKey is the hash of an idempotency key that came with an id: never 0, never keyInID.
func hashKey(key string) uint64 {
	sum := sha256.Sum256(appendPart([]byte("carillon/create-key/1"), key))
	return binary.BigEndian.Uint64(sum[:8]) | 2
}

// hashUpdate hashes the changes in an update. It excludes the idempotency key and the expected version, which are the
// request's identity and precondition.
func hashUpdate(u *storagev1.UpdateJob) []byte {
	body := u.CloneVT()
	body.IdempotencyKey, body.ExpectedVersion, body.Hash = "", 0, nil
	return hashOf("update", body)
}
