package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DeadGroupID identifies the dead letters that have the same reason and error pattern.
func DeadGroupID(reason storagev1.DeadReason, pattern string) string {
	return fmt.Sprintf("%016x", xxhash.Sum64String(string(rune('0'+reason))+pattern))
}

// inDeadGroup reports whether a dead letter belongs to a group. An empty id matches all.
func inDeadGroup(e *storagev1.Execution, id string) bool {
	return id == "" || id == DeadGroupID(DeadReason(e), ErrorPattern(e.Error))
}

// deadGroupOf returns the group that a task's filter selects. Replicas below JobFeaturesLevel
// may not know the field.
func (a *apply) deadGroupOf(f *storagev1.Filter) string {
	if !a.hasJobFeatures() {
		return ""
	}
	return f.GetDeadGroup()
}

// ErrorPattern replaces the words of an error that usually differ between occurrences of one
// problem with "*": those that contain a digit or an "@". Status codes and names such as
// "sha256" are kept. Requeue and purge tasks depend on the result, so changing it takes a new
// level. It looks only at ASCII, because Unicode tables change between Go releases.
func ErrorPattern(text string) string {
	var pattern strings.Builder
	pattern.Grow(len(text))
	previous := ""
	for text != "" {
		word := text[:wordLength(text)]
		if word == "" {
			pattern.WriteByte(text[0])
			text = text[1:]
			continue
		}
		text = text[len(word):]
		if strings.ContainsAny(word, "0123456789@") && !isStatusCode(previous, word, text) && !isVersionedName(word) {
			word = "*"
		}
		pattern.WriteString(word)
		previous = word
	}
	return pattern.String()
}

// wordLength returns the length of the word that text starts with, or 0. A word may contain
// punctuation, so that a UUID, an IP address or an email address is one word.
func wordLength(text string) (length int) {
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case isASCIIDigit(c) || isASCIILetter(c):
			length = i + 1
		case i == 0 || strings.IndexByte("-_.@+", c) < 0:
			return length
		}
	}
	return length
}

// statusWords are the words that introduce a status code.
var statusWords = []string{"http", "status", "code", "exit", "error", "errno", "signal", "smtp", "returned", "responded"}

// isStatusCode reports whether word is a short number as in "exit status 1" or "503 Service
// Unavailable". rest is the text after it.
func isStatusCode(previous, word, rest string) bool {
	if len(word) > 3 || strings.Trim(word, "0123456789") != "" {
		return false
	}
	if len(word) == 3 && (word[0] == '4' || word[0] == '5') && len(rest) > 1 && rest[0] == ' ' && 'A' <= rest[1] && rest[1] <= 'Z' {
		return true
	}
	return slices.ContainsFunc(statusWords, func(w string) bool { return strings.EqualFold(w, previous) })
}

// versionedNames are technical terms that contain digits.
var versionedNames = []string{
	"s3", "ec2", "x509", "utf8", "utf-8", "base64", "md5", "sha1", "sha256", "oauth2", "http2", "ipv4", "ipv6", "int32", "int64", "float64",
}

func isVersionedName(word string) bool {
	return slices.ContainsFunc(versionedNames, func(name string) bool { return len(name) == len(word) && strings.EqualFold(name, word) })
}

func isASCIIDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isASCIILetter(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }

// ScanDead calls fn for each dead letter that matches the filter. It stops after reading about
// maxRows rows or maxBytes bytes, and reports whether rows were left. The execution shares
// memory with the reader, so fn must copy what it keeps.
func ScanDead(r Reader, filter ExecutionFilter, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	scanUnder(r, scopePrefix(KindDead, filter.Tenant, filter.JobID), func(key, value []byte) bool {
		if more = maxRows <= 0 || maxBytes <= 0; more {
			return false
		}
		maxRows, maxBytes = maxRows-1, maxBytes-len(value)
		id := mustIdent(key)
		if e := decodeNamed(key, value, &id); filter.matches(e) {
			fn(e)
		}
		return true
	})
	return more
}

// TenantsWithDead returns up to limit of the tenants that have dead letters, in order. It
// reads one row for each.
func TenantsWithDead(r Reader, limit int) (tenants []string) {
	for start := []byte{KindDead}; start != nil && len(tenants) < limit; {
		from := start
		start = nil
		r.Scan(from, []byte{KindDead + 1}, func(key, _ []byte) bool {
			id := mustIdent(key)
			tenants, start = append(tenants, strings.Clone(id.Tenant)), PrefixEnd(tenantPrefix(KindDead, id.Tenant))
			return false
		})
	}
	return tenants
}
