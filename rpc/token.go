package rpc

import (
	"encoding/base64"
	"encoding/binary"
	"errors"

	"github.com/cespare/xxhash/v2"
)

// Tokens are opaque to callers: unpadded base64url, starting with a version byte. The checksum detects corruption and
// mix-ups, not forgery, so a token's content is always checked against the state. guard_tokens.go protects against forgery.
const (
	leaseTokenVersion = 1
	// signatureBytes is the length of the truncated HMAC in a signed lease token.
	signatureBytes = 16
	// maxLeaseTokenBytes is the length of the longest lease token.
	maxLeaseTokenBytes = 48
	pageTokenVersion   = 1
	checksumBytes      = 4
)

var errToken = errors.New("malformed token")

// leaseToken names a lease: the shard that granted it and its fencing number.
type leaseToken struct {
	shard   uint32
	fencing uint64
	// signature covers the execution's id and the fencing number. Release 1dfba2b neither issues nor accepts signed tokens.
	isSigned  bool
	signature [signatureBytes]byte
}

// String encodes the token: version, shard, fencing, the signature if there is one, checksum.
func (t leaseToken) String() string {
	var buf [1 + binary.MaxVarintLen32 + binary.MaxVarintLen64 + signatureBytes + checksumBytes]byte
	b := append(buf[:0], leaseTokenVersion)
	b = binary.AppendUvarint(b, uint64(t.shard))
	b = binary.AppendUvarint(b, t.fencing)
	if t.isSigned {
		b = append(b, t.signature[:]...)
	}
	return seal(b)
}

// parseLeaseToken is the inverse of String. Only what String wrote is accepted.
func parseLeaseToken(s string) (leaseToken, error) {
	if len(s) > maxLeaseTokenBytes {
		return leaseToken{}, errToken
	}
	b, err := unseal(s, leaseTokenVersion)
	if err != nil {
		return leaseToken{}, err
	}
	shard, n := binary.Uvarint(b)
	if n <= 0 || shard > 1<<32-1 {
		return leaseToken{}, errToken
	}
	fencing, m := binary.Uvarint(b[n:])
	if m <= 0 || fencing == 0 {
		return leaseToken{}, errToken
	}
	t := leaseToken{shard: uint32(shard), fencing: fencing}
	if rest := b[n+m:]; len(rest) == signatureBytes {
		t.isSigned, t.signature = true, [signatureBytes]byte(rest)
	}
	if t.String() != s {
		// A longer spelling of the same numbers, or extra bytes.
		return leaseToken{}, errToken
	}
	return t, nil
}

// pageToken says where the next page of a list starts.
type pageToken struct {
	// list identifies the list and its filters, so that the token cannot be used with any other.
	list uint64
	// shard and cursor say where to continue. An empty cursor means the start of the shard.
	shard  uint32
	cursor []byte
}

// String encodes the token: version, list, shard, cursor, checksum.
func (t pageToken) String() string {
	b := make([]byte, 0, 32+len(t.cursor))
	b = append(b, pageTokenVersion)
	b = binary.BigEndian.AppendUint64(b, t.list)
	b = binary.BigEndian.AppendUint32(b, t.shard)
	b = append(b, t.cursor...)
	return seal(b)
}

// parsePageToken is the inverse of String, for the list that the caller asks for.
func parsePageToken(s string, list uint64) (pageToken, error) {
	if len(s) > maxPageTokenBytes {
		return pageToken{}, errToken
	}
	b, err := unseal(s, pageTokenVersion)
	if err != nil {
		return pageToken{}, err
	}
	if len(b) < 12 || binary.BigEndian.Uint64(b) != list {
		return pageToken{}, errToken
	}
	t := pageToken{list: list, shard: binary.BigEndian.Uint32(b[8:])}
	if len(b) > 12 {
		t.cursor = b[12:]
	}
	return t, nil
}

// listID identifies a list by its name and filters.
func listID(parts ...string) uint64 {
	var h xxhash.Digest
	h.Reset()
	var length [8]byte
	for _, part := range parts {
		binary.BigEndian.PutUint64(length[:], uint64(len(part)))
		_, _ = h.Write(length[:])
		_, _ = h.WriteString(part)
	}
	return h.Sum64()
}

// seal appends the checksum and encodes.
func seal(b []byte) string {
	b = binary.BigEndian.AppendUint32(b, uint32(xxhash.Sum64(b)))
	return base64.RawURLEncoding.EncodeToString(b)
}

// unseal decodes a token, checks its version and checksum, and returns the bytes between them.
func unseal(s string, version byte) ([]byte, error) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	if err != nil || len(b) < 1+checksumBytes {
		return nil, errToken
	}
	body, sum := b[:len(b)-checksumBytes], b[len(b)-checksumBytes:]
	if binary.BigEndian.Uint32(sum) != uint32(xxhash.Sum64(body)) || body[0] != version {
		return nil, errToken
	}
	return body[1:], nil
}
