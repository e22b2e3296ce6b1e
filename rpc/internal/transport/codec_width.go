package transport

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const (
	// maxValues limits the values in all lists and maps of a request together. The limits of the fields apply only after decoding, when an
	// empty value of two bytes has already taken up to a hundred. 10,000 jobs with the most labels and headers stay below it.
	maxValues = 2_000_000
	// maxDepth is more than any valid message nests.
	maxDepth = 32
)

var (
	errValues  = fmt.Errorf("contains more than %d values", maxValues)
	errDecoded = fmt.Errorf("contains so many nested messages that they would take more than %d MiB of memory", limits.MaxDecodedBytes>>20)
	errDepth   = errors.New("contains messages that are nested too deeply")
)

// boundBinaryValues enforces maxValues and limits.MaxDecodedBytes on an encoded message. One that is too short for limits.MaxParts
// messages cannot exceed them.
func boundBinaryValues(data []byte, m proto.Message) error {
	if len(data) <= 2*limits.MaxParts {
		return nil
	}
	return new(width).add(data, m.ProtoReflect().Descriptor(), 0)
}

// width is what decoding a request would allocate.
type width struct {
	// values counts list items and map entries, and bytes the memory of the messages.
	values, bytes int
}

// add counts an encoded message and its contents, and fails at the first limit. Malformed input is left for the decoder to report.
func (w *width) add(data []byte, message protoreflect.MessageDescriptor, depth int) (err error) {
	w.bytes += structBytes(message)
	switch {
	case w.bytes > limits.MaxDecodedBytes:
		return errDecoded
	case depth > maxDepth:
		return errDepth
	}
	for fields := message.Fields(); len(data) > 0 && err == nil; {
		number, wireType, size := protowire.ConsumeField(data)
		if size < 0 {
			break
		}
		var content []byte
		if wireType == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(data)
			content, _ = protowire.ConsumeBytes(data[tag:])
		}
		data = data[size:]
		field := fields.ByNumber(number)
		switch {
		case field == nil:
			continue
		case field.IsPacked():
			w.values += max(1, len(content))
		case field.IsList() || field.IsMap():
			w.values++
		}
		if w.values > maxValues {
			return errValues
		}
		if field.Message() != nil && !field.IsMap() {
			err = w.add(content, field.Message(), depth+1)
		}
	}
	return err
}

// structSizes caches structBytes by descriptor.
var structSizes sync.Map

// structBytes returns the size of the Go value of an empty message.
func structBytes(message protoreflect.MessageDescriptor) int {
	if size, ok := structSizes.Load(message); ok {
		return size.(int)
	}
	size := 0
	if kind, err := protoregistry.GlobalTypes.FindMessageByName(message.FullName()); err == nil {
		size = int(reflect.TypeOf(kind.Zero().Interface()).Elem().Size())
	}
	structSizes.Store(message, size)
	return size
}

// withEncodedBounds wraps a handler so that the limits of a request also apply to the messages that it decodes from bytes fields.
func withEncodedBounds(request protoreflect.MessageDescriptor, handle call.Handler) (call.Handler, error) {
	for i := range request.Fields().Len() {
		field := request.Fields().Get(i)
		name := callspec.EncodedMessage(field)
		if name == "" {
			continue
		}
		kind, err := protoregistry.GlobalTypes.FindMessageByName(name)
		if err != nil {
			return nil, fmt.Errorf("find the encoded_message of %s: %w", field.FullName(), err)
		}
		next := handle
		handle = func(ctx context.Context, req proto.Message) (proto.Message, error) {
			if err := boundEncoded(req.ProtoReflect(), field, kind.Descriptor()); err != nil {
				return nil, apierror.InvalidField(string(field.Name()), "%v", err)
			}
			return next(ctx, req)
		}
	}
	return handle, nil
}

// boundEncoded checks the messages in a bytes field, which may be a list, together.
func boundEncoded(req protoreflect.Message, field protoreflect.FieldDescriptor, message protoreflect.MessageDescriptor) (err error) {
	var w width
	if !field.IsList() {
		return w.add(req.Get(field).Bytes(), message, 0)
	}
	items := req.Get(field).List()
	for i := 0; i < items.Len() && err == nil; i++ {
		err = w.add(items.Get(i).Bytes(), message, 0)
	}
	return err
}

// boundJSONValues enforces maxValues on JSON, in which the fields of messages count too.
func boundJSONValues(data []byte) error {
	if hasMoreThan(data, ',', maxValues-1) {
		return errValues
	}
	return nil
}
