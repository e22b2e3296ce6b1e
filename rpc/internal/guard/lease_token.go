package guard

import (
	"encoding/binary"
	"errors"

	"github.com/carillon-scheduler/carillon/shard"
)

// A lease token's content is always checked against the state. Its signature protects against forgery.
var leaseEnvelope = shard.Envelope{Version: 1, Checksum: shard.Checksum}

const (
	// signatureBytes is the length of the truncated HMAC in a signed lease token.
	signatureBytes = 16
	// maxLeaseTokenBytes is the length of the longest lease token.
	maxLeaseTokenBytes = 48
)

var errToken = errors.New("malformed token")

// LeaseToken names a lease: the shard that its job's slot had before any split, and its fencing number. A split therefore changes
// no token. Two children may use the same number, but the state machine also compares the execution's identity.
type LeaseToken struct {
	Shard   uint32
	Fencing uint64
	// signature covers the execution's id and the fencing number. Only the tokens that version 0.1.0 has issued have none.
	isSigned  bool
	signature [signatureBytes]byte
}

// String encodes the token: version, shard, fencing, the signature if there is one, checksum.
func (t LeaseToken) String() string {
	var buf [binary.MaxVarintLen32 + binary.MaxVarintLen64 + signatureBytes]byte
	b := binary.AppendUvarint(buf[:0], uint64(t.Shard))
	b = binary.AppendUvarint(b, t.Fencing)
	if t.isSigned {
		b = append(b, t.signature[:]...)
	}
	return leaseEnvelope.Seal(b)
}

// ParseLeaseToken is the inverse of String. Only what String wrote is accepted.
func ParseLeaseToken(s string) (LeaseToken, error) {
	if len(s) > maxLeaseTokenBytes {
		return LeaseToken{}, errToken
	}
	b, ok := leaseEnvelope.Open(s)
	if !ok {
		return LeaseToken{}, errToken
	}
	id, n := binary.Uvarint(b)
	if n <= 0 || id > 1<<32-1 {
		return LeaseToken{}, errToken
	}
	fencing, m := binary.Uvarint(b[n:])
	if m <= 0 || fencing == 0 {
		return LeaseToken{}, errToken
	}
	t := LeaseToken{Shard: uint32(id), Fencing: fencing}
	if rest := b[n+m:]; len(rest) == signatureBytes {
		t.isSigned, t.signature = true, [signatureBytes]byte(rest)
	}
	if t.String() != s {
		// A longer spelling of the same numbers, or extra bytes.
		return LeaseToken{}, errToken
	}
	return t, nil
}
