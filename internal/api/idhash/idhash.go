// Package idhash derives the ids on which the API and the state machine must agree. Its functions are pure.
package idhash

import (
	"crypto/sha256"
	"encoding/binary"
)

// idDigits is the alphabet of generated ids. It needs no escaping in URLs, shells or file names.
const idDigits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// Encode encodes 16 random bytes as 16 base-62 digits, or 95 bits. Ids appear in the key of every row, so short ids save
// disk space. The chance of any collision among a billion jobs is below 10^-10, and the second job would be rejected.
func Encode(b [16]byte) string {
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

// Derive computes an id from a domain and identifying parts. The parts are length-prefixed so that the encoding is
// unambiguous. The result must never change between versions, or a retry would create a second job.
func Derive(domain string, parts ...string) string {
	var buf [512]byte
	b := AppendPart(buf[:0], "carillon/"+domain+"/1")
	for _, part := range parts {
		b = AppendPart(b, part)
	}
	sum := sha256.Sum256(b)
	return Encode([16]byte(sum[:16]))
}

// AppendPart appends a string and, before it, its length.
func AppendPart(b []byte, part string) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(len(part))), part...)
}

// KeyPrefix returns the start of the ids of the jobs that are created in a queue with a unique or debounce key, whose {tag} is given.
func KeyPrefix(tag, queue, uniqueKey, debounceKey string) string {
	const hashDigits = 12
	return tag + Derive("job-key-scope", queue, uniqueKey, debounceKey)[:hashDigits] + "-"
}
