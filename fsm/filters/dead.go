package filters

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DeadGroupID identifies the dead letters that have the same reason and error pattern.
func DeadGroupID(reason storagev1.DeadReason, pattern string) string {
	return fmt.Sprintf("%016x", xxhash.Sum64String(string(rune('0'+reason))+pattern))
}

// ErrorPattern replaces the words of an error that usually differ between occurrences of one
// problem with "*": those that contain a digit or an "@". Status codes and names such as
// "sha256" are kept.
//
// Requeue and purge tasks depend on the result, so changing it takes a
// new level. It looks only at ASCII, because Unicode tables change between Go releases.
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

// ChangeOf returns the changes that an order makes, with a digest instead of the
// payload, or nil if it makes none. They distinguish a retry from a different order.
// The requester is left out, so that anyone can poll the task's progress.
func ChangeOf(o *storagev1.DeadLetterOrder) *storagev1.DeadLetterOrder {
	hasNames := len(o.GetRepeatSteps())+len(o.GetKeepSteps())+len(o.GetForget()) > 0
	if o.GetQueue() == "" && !o.GetHasPayload() && !o.GetHasContentType() && !o.GetUseCurrentDefinition() && !o.GetDetach() && !hasNames {
		return nil
	}
	c := &storagev1.DeadLetterOrder{
		Queue: o.Queue, HasPayload: o.HasPayload, HasContentType: o.HasContentType, ContentType: o.ContentType,
		PayloadDigest: o.PayloadDigest, UseCurrentDefinition: o.UseCurrentDefinition, RepeatSteps: o.RepeatSteps, Forget: o.Forget,
		KeepSteps: o.KeepSteps, Detach: o.Detach,
	}
	if o.HasPayload && c.PayloadDigest == 0 {
		c.PayloadDigest = xxhash.Sum64(o.Payload)
	}
	return c
}

// ChangeDifference lists the fields in which two orders differ.
func ChangeDifference(a, b *storagev1.DeadLetterOrder) (fields []string) {
	if a.GetQueue() != b.GetQueue() {
		fields = append(fields, "to_queue")
	}
	if a.GetHasPayload() != b.GetHasPayload() || a.GetPayloadDigest() != b.GetPayloadDigest() {
		fields = append(fields, "payload")
	}
	if a.GetHasContentType() != b.GetHasContentType() || a.GetContentType() != b.GetContentType() {
		fields = append(fields, "content_type")
	}
	if a.GetUseCurrentDefinition() != b.GetUseCurrentDefinition() {
		fields = append(fields, "use_current_definition")
	}
	if !slices.Equal(a.GetRepeatSteps(), b.GetRepeatSteps()) {
		fields = append(fields, "repeat_steps")
	}
	if !slices.Equal(a.GetForget(), b.GetForget()) {
		fields = append(fields, "forget")
	}
	if !slices.Equal(a.GetKeepSteps(), b.GetKeepSteps()) {
		fields = append(fields, "keep_steps")
	}
	if a.GetDetach() != b.GetDetach() {
		fields = append(fields, "detach")
	}
	return fields
}

// DropOrderPayload replaces the payload in a finished task's order, if any, with its digest.
func DropOrderPayload(o *storagev1.DeadLetterOrder) {
	if o.GetHasPayload() {
		o.PayloadDigest, o.Payload = ChangeOf(o).PayloadDigest, nil
	}
}

// OrderConflict refuses a requeue that reuses a request id.
func OrderConflict(fields []string) *result.Refusal {
	return result.Conflict(fields, "the request id was already used by a requeue with different changes")
}
