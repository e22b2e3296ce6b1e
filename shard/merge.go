package shard

import (
	"bytes"
	"slices"
)

// Page is a part of a list. Next is the key at which the list continues, or nil at its end. A page may be short, or empty,
// although the list continues.
type Page[T any] struct {
	Items []T
	Next  []byte
}

// Merge combines the pages that several shards returned from the same starting key, in key order. Items with equal keys keep
// the order of their pages.
//
// The result ends where the first of the pages ends, because that shard may have further items that precede the later items of
// the others. For example, {a c, next d} and {b e} give {a b c, next d}, and e is read again for the next page.
func Merge[T any](key func(T) []byte, pages ...Page[T]) (merged Page[T]) {
	for _, page := range pages {
		merged.Items = append(merged.Items, page.Items...)
		if page.Next != nil && (merged.Next == nil || bytes.Compare(page.Next, merged.Next) < 0) {
			merged.Next = page.Next
		}
	}
	if merged.Next != nil {
		merged.Items = slices.DeleteFunc(merged.Items, func(item T) bool { return bytes.Compare(key(item), merged.Next) >= 0 })
	}
	slices.SortStableFunc(merged.Items, func(a, b T) int { return bytes.Compare(key(a), key(b)) })
	return merged
}

// Cut leaves the items beyond limit to the next page. The keys must be distinct and in order.
func (p Page[T]) Cut(key func(T) []byte, limit int) Page[T] {
	if len(p.Items) <= limit {
		return p
	}
	return Page[T]{p.Items[:limit], key(p.Items[limit])}
}
