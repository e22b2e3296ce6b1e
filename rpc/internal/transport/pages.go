package transport

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	// pageCopies is how many times a page is charged: for its messages, its encoding, and the buffer that grows to hold that.
	pageCopies = 3
	// unchargedPageBytes is the size up to which a page takes no more memory than any other response.
	unchargedPageBytes = 64 << 10
	// pageMemoryWait is how long a call waits for memory for its page, and pageMemoryPoll how often it tries. Polling keeps the requests
	// that release memory from having to wake anyone.
	pageMemoryWait = 10 * time.Second
	pageMemoryPoll = 10 * time.Millisecond
)

// pageMemory is a response's part of the node's budget. It belongs to one request.
type pageMemory struct {
	budget *call.Budget
	charge call.Charge
	tier   call.Tier
	// refused is the size of the page for which reserve has last failed.
	refused int
}

func (s *Server) newPageMemory(c *exchange, tier call.Tier) pageMemory {
	return pageMemory{budget: s.cfg.Memory, tier: tier, charge: call.Charge{Caller: c.Transfer, Identity: c.body.charge.Identity}}
}

// reserve charges a page of this size instead of any earlier one. It fails with errNoMemory.
func (p *pageMemory) reserve(size int) error {
	if size <= unchargedPageBytes {
		return nil
	}
	if !p.budget.Resize(&p.charge, int64(size)*pageCopies, p.tier) {
		p.refused = size
		return errNoMemory
	}
	return nil
}

// await reserves the memory that was last refused.
func (p *pageMemory) await(ctx context.Context, deadline time.Time) error {
	p.release()
	for time.Now().Before(deadline) {
		select {
		case <-time.After(pageMemoryPoll):
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := p.reserve(p.refused); err == nil {
			return nil
		}
	}
	return errNoMemory
}

// release returns the page's memory to the budget.
func (p *pageMemory) release() {
	if p.budget != nil {
		p.budget.Resize(&p.charge, 0, p.tier)
	}
}

// paged wraps a handler with the page bound that its call declares, and charges its page to the memory budget until it has been sent.
// There is no token for the middle of a page, so one that is too large is read again with a smaller page_size. A page for which there is
// no memory is dropped, and read again when there is.
func (s *Server) paged(facts *callspec.Call, handle call.Handler) call.Handler {
	if facts.Page == carillonv1.CallFacts_PAGE_NONE {
		return handle
	}
	tier := call.TierPage
	if facts.Permission == carillonv1.CallFacts_PERMISSION_WORK {
		tier = call.TierWorkerPage
	}
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		c := ctx.Value(exchangeKey{}).(*exchange)
		c.page = s.newPageMemory(c, tier)
		ctx = reads.WithMemory(ctx, c.page.reserve)
		var deadline time.Time
		for warnings := len(c.call.Warnings); ; c.call.Warnings = c.call.Warnings[:warnings] {
			res, err := handle(ctx, proto.Clone(req)) // handlers may change their request
			if err == nil {
				size := codec.Size(res)
				if size > limits.MaxPageBytes && lowerPageSize(facts.PageSize, req, res) {
					continue
				}
				if size > limits.DefaultGRPCMessageBytes {
					s.cfg.Logger.Error("a page is larger than gRPC clients accept by default",
						slog.String("call", c.call.Name), slog.Int("bytes", size))
				}
				err = c.page.reserve(size)
			}
			if err == nil {
				return res, nil
			}
			if !errors.Is(err, errNoMemory) {
				return nil, err
			}
			if deadline.IsZero() {
				deadline = time.Now().Add(pageMemoryWait)
			}
			if err := c.page.await(ctx, deadline); err != nil {
				return nil, err
			}
		}
	}
}

// lowerPageSize sets the request's page size to the number of items of res that fit into a page. It returns false if the size cannot be
// lowered, or if field is nil because the call has none.
func lowerPageSize(field protoreflect.FieldDescriptor, req, res proto.Message) bool {
	if field == nil {
		return false
	}
	current := int(req.ProtoReflect().Get(field).Int())
	if current == 0 {
		current = limits.DefaultPageSize
	}
	sizes := largestList(res)
	n := len(sizes)
	for excess := codec.Size(res) - limits.MaxPageBytes; excess > 0 && n > 1; n-- {
		excess -= sizes[n-1]
	}
	n = min(n, current-1)
	if n < 1 {
		return false
	}
	req.ProtoReflect().Set(field, protoreflect.ValueOfInt32(int32(n)))
	return true
}

// largestList returns the encoded sizes of the items in that list of messages of res which has the most bytes.
func largestList(res proto.Message) (largest []int) {
	most := 0
	res.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if !field.IsList() || field.Message() == nil {
			return true
		}
		sizes, total := make([]int, value.List().Len()), 0
		for i := range sizes {
			sizes[i] = protowire.SizeTag(field.Number()) + protowire.SizeBytes(codec.Size(value.List().Get(i).Message().Interface()))
			total += sizes[i]
		}
		if total > most {
			largest, most = sizes, total
		}
		return true
	})
	return largest
}
