package rpc

import (
	"bytes"
	"cmp"
	"net/http"
	"net/http/httptest"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// fieldPath leads from a request to one of its fields.
type fieldPath []protoreflect.FieldDescriptor

func (p fieldPath) last() protoreflect.FieldDescriptor { return p[len(p)-1] }

func typeOf(name protoreflect.FullName) protoreflect.MessageType {
	return must(protoregistry.GlobalTypes.FindMessageByName(name))
}

// pathsIn returns the paths to the fields of a message at any depth, including those of encoded messages.
func pathsIn(message protoreflect.MessageDescriptor, outer fieldPath) (paths []fieldPath) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if slices.Contains(outer, field) {
			continue
		}
		path, inner := append(slices.Clone(outer), field), field.Message()
		if name := callspec.EncodedMessage(field); name != "" {
			inner = typeOf(name).Descriptor()
		}
		paths = append(paths, path)
		if inner != nil && !field.IsMap() {
			paths = append(paths, pathsIn(inner, path)...)
		}
	}
	return paths
}

// post makes a call in the binary encoding.
func post(h http.Handler, w http.ResponseWriter, method protoreflect.MethodDescriptor, body []byte) {
	r := httptest.NewRequest("POST", "/"+string(method.Parent().FullName())+"/"+string(method.Name()), bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/proto")
	h.ServeHTTP(w, r)
}

func methodOf(req proto.Message) protoreflect.MethodDescriptor {
	all := callspec.Methods()
	return all[slices.IndexFunc(all, func(m protoreflect.MethodDescriptor) bool { return m.Input() == req.ProtoReflect().Descriptor() })]
}

func TestEveryCallDeclaresItsAccessRuleQuotaAndBounds(t *testing.T) {
	// The server stores these without decoding them.
	opaque := []protoreflect.Name{"payload", "result", "progress", "details"}
	// These lists have no pages, because a limit of the manual bounds their length.
	unpaged := []protoreflect.Name{"ListEventConsumers", "ListTaskFigures", "ListWorkers"}
	for _, method := range callspec.Methods() {
		rule, err := guard.NewRule(method)
		if err != nil {
			t.Error(err)
			continue
		}
		isList := strings.HasPrefix(string(method.Name()), "List")
		if isList && rule.Facts.Page == carillonv1.CallFacts_PAGE_NONE && !slices.Contains(unpaged, method.Name()) {
			t.Errorf("%s needs a page_size and PAGE_ITEMS", method.Name())
		}
		for _, path := range pathsIn(method.Input(), nil) {
			field := path.last()
			isEncoded := slices.ContainsFunc(path, func(f protoreflect.FieldDescriptor) bool { return callspec.EncodedMessage(f) != "" })
			if field.Kind() == protoreflect.BytesKind && !isEncoded && !slices.Contains(opaque, field.Name()) {
				t.Errorf("%s: %s needs (encoded_message) if the server decodes it", method.Name(), field.FullName())
			}
		}
	}
}

// widest returns a request of at most maxBytes that has up to n empty items in the list or map at path.
func widest(path fieldPath, n, maxBytes int) []byte {
	item := protowire.AppendBytes(protowire.AppendTag(nil, path.last().Number(), protowire.BytesType), nil)
	if path.last().IsPacked() {
		item = protowire.AppendVarint(protowire.AppendTag(nil, path.last().Number(), protowire.VarintType), 0)
	}
	data := bytes.Repeat(item, min(n, (maxBytes-100)/len(item)))
	for _, field := range slices.Backward(path[:len(path)-1]) {
		data = protowire.AppendBytes(protowire.AppendTag(nil, field.Number(), protowire.BytesType), data)
	}
	if tenant := path[0].ContainingMessage().Fields().ByName("tenant"); tenant != nil { // without it, a handler may decode nothing
		data = protowire.AppendString(protowire.AppendTag(data, tenant.Number(), protowire.BytesType), "acme")
	}
	return data
}

func TestNoRequestOfEmptyItemsTakesMoreThan512MiB(t *testing.T) {
	isFullTier := testtier.Size(false, true) // the small one has only the lists of messages, which grow most
	s := newScene(t, 1)
	allocated := func() uint64 {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return stats.TotalAlloc
	}
	type sizedField struct {
		field    protoreflect.FieldDescriptor
		maxBytes int
	}
	tried, decoded := map[sizedField]bool{}, map[protoreflect.MessageDescriptor]bool{}
	for _, method := range callspec.Methods() {
		facts := must(callspec.Of(method))
		maxBytes := cmp.Or(facts.MaxRequestBytes, limits.DefaultMaxPayloadBytes*3/2+1<<20)
		if facts.Batch {
			maxBytes = limits.MaxBatchBytes
		}
		for _, path := range pathsIn(method.Input(), nil) {
			field := path.last()
			hasMessages := field.IsList() && field.Message() != nil
			if field.Cardinality() != protoreflect.Repeated || !hasMessages && !isFullTier || tried[sizedField{field, maxBytes}] {
				continue
			}
			tried[sizedField{field, maxBytes}] = true
			// Just below the limit on values, and just below the limit on the memory of messages.
			counts := []int{1_999_990}
			if hasMessages && isFullTier && !decoded[field.Message()] {
				size := reflect.TypeOf(typeOf(field.Message().FullName()).Zero().Interface()).Elem().Size()
				if fitting := limits.MaxDecodedBytes/int(size) - 100; fitting < min(counts[0], maxBytes/2) {
					counts, decoded[field.Message()] = append(counts, fitting), true
				}
			}
			for _, n := range counts {
				body, before := widest(path, n, maxBytes), allocated()
				post(s, httptest.NewRecorder(), method, body)
				if used := (allocated() - before) >> 20; used > 512 {
					t.Errorf("%s with up to %d items in %s took %d MiB", method.Name(), n, field.FullName(), used)
				}
			}
		}
	}
}

func TestNestedMessagesAreRefusedBeforeTheyAreDecoded(t *testing.T) {
	s := newScene(t, 1)
	for req, list := range map[proto.Message]protoreflect.Name{
		&carillonv1.UndeleteJobsRequest{}: "executions", &carillonv1.BatchCreateJobsRequest{}: "steps",
	} {
		method, w := methodOf(req), httptest.NewRecorder()
		paths := pathsIn(method.Input(), nil)
		path := paths[slices.IndexFunc(paths, func(p fieldPath) bool { return p.last().Name() == list })]
		post(s, w, method, widest(path, 1_999_990, 8<<20))
		if w.Code != 400 || !strings.Contains(w.Body.String(), "more than 128 MiB of memory") {
			t.Errorf("%s: %d %.200s", method.Name(), w.Code, w.Body)
		}
	}
}
