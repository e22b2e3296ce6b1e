// Package paging follows the page tokens of the public API, for the Go SDK and the command line. It starts no goroutines.
package paging

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Request is a pointer to a request message that has a page_token.
type Request[T any] interface {
	*T
	proto.Message
	GetPageToken() string
}

// Page is a response that has a next_page_token.
type Page interface{ GetNextPageToken() string }

// Pages iterates over the responses to a copy of req, which may be nil, up to the last page or the first error. Each range over
// the iterator starts again at req's token.
func Pages[T any, R Request[T], P Page](ctx context.Context, read func(context.Context, R) (P, error), req R) iter.Seq2[P, error] {
	first := R(new(T))
	proto.Merge(first, req)
	token := first.ProtoReflect().Descriptor().Fields().ByName("page_token")
	return func(yield func(P, error) bool) {
		next := proto.CloneOf(first)
		for {
			page, err := read(ctx, next)
			if !yield(page, err) || err != nil || page.GetNextPageToken() == "" {
				return
			}
			next.ProtoReflect().Set(token, protoreflect.ValueOfString(page.GetNextPageToken()))
		}
	}
}

// Items iterates over the items of successive pages. If a page fails, it yields the error and stops.
func Items[P, T any](pages iter.Seq2[P, error], itemsOf func(P) []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for page, err := range pages {
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range itemsOf(page) {
				if !yield(item, nil) {
					return
				}
			}
		}
	}
}
