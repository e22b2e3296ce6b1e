package shard

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/result"
)

const (
	checksumBytes = 4
	maxTokenBytes = 4 << 10
)

// Envelope is the text form of page tokens, event cursors and lease tokens: a version byte, a body and a checksum, in unpadded
// base64url. A node rejects a version that it does not know, so a new layout needs a new version. The checksum detects damage
// and mix-ups, not forgery.
type Envelope struct {
	Version  byte
	Checksum func([]byte) uint32
}

// Checksum is the checksum of page tokens and lease tokens.
func Checksum(b []byte) uint32 { return uint32(xxhash.Sum64(b)) }

// Seal encodes a body.
func (e Envelope) Seal(body []byte) string {
	b := append(append(make([]byte, 0, 1+len(body)+checksumBytes), e.Version), body...)
	var text [64]byte // enough for a lease token, of which there is one for each job
	return string(base64.RawURLEncoding.AppendEncode(text[:0], binary.BigEndian.AppendUint32(b, e.Checksum(b))))
}

// Open is the inverse of Seal.
func (e Envelope) Open(text string) (body []byte, ok bool) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	end := len(b) - checksumBytes
	if err != nil || end < 1 || b[0] != e.Version || binary.BigEndian.Uint32(b[end:]) != e.Checksum(b[:end]) {
		return nil, false
	}
	return b[1:end], true
}

var pageEnvelope = Envelope{Version: 1, Checksum: Checksum}

// ErrPageToken rejects a page token.
var ErrPageToken = &Refused{Refusal: &result.Refusal{
	Code: result.InvalidArgument, Field: "page_token", Message: "is malformed or belongs to a list with different filters",
}}

// List identifies a paginated list and its filters, so that its tokens cannot be used with any other.
type List uint64

// ListOf hashes the name and the filters of a list. Changing a list's parts invalidates the tokens of earlier releases.
func ListOf(parts ...string) List {
	var b []byte
	for _, part := range parts {
		b = append(binary.BigEndian.AppendUint64(b, uint64(len(part))), part...)
	}
	return List(xxhash.Sum64(b))
}

// Position is the content of a page token: where the next page starts. The zero value is the start of the list.
type Position struct {
	// Shard is 0 if Key applies to all shards.
	Shard uint32
	// Key belongs to the list, which must not trust it. It is nil at the start of a shard.
	Key []byte
}

// Token returns the page token for a position.
func (l List) Token(at Position) string {
	b := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(l)), at.Shard)
	return pageEnvelope.Seal(append(b, at.Key...))
}

// Next is Token for a key such as Page.Next. It returns "" for nil, the end of the list.
func (l List) Next(shard uint32, key []byte) string {
	if key == nil {
		return ""
	}
	return l.Token(Position{shard, key})
}

// Parse is the inverse of Token. An empty token is the start of the list. Its only error is ErrPageToken.
func (l List) Parse(token string) (Position, error) {
	if token == "" {
		return Position{}, nil
	}
	if len(token) <= maxTokenBytes {
		if b, ok := pageEnvelope.Open(token); ok && len(b) >= 12 && List(binary.BigEndian.Uint64(b)) == l {
			return Position{binary.BigEndian.Uint32(b[8:]), append([]byte(nil), b[12:]...)}, nil
		}
	}
	return Position{}, ErrPageToken
}
