package idhash

import "strings"

// A {tag} shows a key as it is if that has at most maxPlainTagBytes, all from plainTagBytes.
const (
	maxPlainTagBytes = 32
	plainTagBytes    = idDigits + "._:@+-"
)

// TagOf returns the {tag} for a fairness, unique, debounce or sequence key. A short key that can be part of an id is its own tag, so
// that it matches ids that were tagged by hand. The result must never change between versions.
func TagOf(key string) string {
	if key == "" || len(key) > maxPlainTagBytes || strings.TrimLeft(key, plainTagBytes) != "" {
		key = Derive("job-tag", key)
	}
	return "{" + key + "}"
}

// WithTag begins id with the tag of a key, unless it already begins with it.
func WithTag(id, key string) string {
	tag := TagOf(key)
	return tag + strings.TrimPrefix(id, tag)
}
