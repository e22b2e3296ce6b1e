package sqljobs

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
)

// scope identifies the tenant and queue of a row by 31-bit hashes. A collision merges two sequences, and never reorders one.
//
// A zero stands for a name that cannot be read. Such a row never creates a job, but may be corrected to have any name.
type scope struct{ tenant, queue int64 }

const hashBits = 31

// scopeOf reads as much as it can of a job, which may be malformed or incomplete.
func scopeOf(job []byte) (s scope) {
	unread := map[json.Token]*int64{"tenant": &s.tenant, "queue": &s.queue}
	decoder := json.NewDecoder(bytes.NewReader(job))
	if first, _ := decoder.Token(); first != json.Delim('{') {
		return s
	}
	var value json.RawMessage
	for len(unread) > 0 {
		key, err := decoder.Token()
		if key == json.Delim('}') {
			break
		}
		if err != nil || decoder.Decode(&value) != nil {
			return s
		}
		var name string
		if hash := unread[key]; hash != nil && json.Unmarshal(value, &name) == nil && checkName("", name) == nil {
			*hash = hashName(name)
		}
		delete(unread, key)
	}
	for _, hash := range unread {
		*hash = hashName("")
	}
	return s
}

func hashName(name string) int64 {
	sum := sha256.Sum256([]byte(cmp.Or(name, "default")))
	return max(1, int64(binary.BigEndian.Uint32(sum[:])>>(32-hashBits)))
}

func (s scope) isKnown() bool { return s.tenant != 0 && s.queue != 0 }

// blockers returns the scopes of the earlier rows for which a row of s must wait.
func (s scope) blockers() []scope { return []scope{s, {tenant: s.tenant}, {queue: s.queue}, {}} }

// tag returns the negative number that a waiting or parked row stores in next_try. Relays share it, so its form must not change.
func (s scope) tag() int64 { return ^(s.tenant<<hashBits | s.queue) }

func scopeOfTag(tag int64) scope { return scope{^tag >> hashBits, ^tag & (1<<hashBits - 1)} }
