package console

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// staleRetry returns req, which an isolated node has rejected, as a stale read if the page only displays the response. A live refresh is
// not retried, because it would replace newer data without a notice.
func (r *request) staleRetry(req any) (retry any, ok bool) {
	if !routes[r.name].allowsStale || r.in.Header.Get(refreshHeader) != "" {
		return nil, false
	}
	if list, ok := req.(interface{ GetNewestFirst() bool }); ok && list.GetNewestFirst() { // that order needs the leaders
		return nil, false
	}
	m := proto.Clone(req.(proto.Message)).ProtoReflect()
	stale := m.Descriptor().Fields().ByName("stale")
	if stale == nil || m.Get(stale).Bool() {
		return nil, false
	}
	m.Set(stale, protoreflect.ValueOfBool(true))
	r.caller.isStale.Store(true)
	return m.Interface(), true
}

// staleNotices say what a page lacks if it was built from stale reads.
func (r *request) staleNotices() []notice {
	if !r.caller.isStale.Load() {
		return nil
	}
	text := "This node cannot reach a majority of the cluster, so this page shows its own copy, which may be out of date."
	if r.caller.isUnaudited.Load() {
		text += " Payloads, headers, results and error messages are withheld, because reading them cannot be recorded in the audit log."
	}
	return []notice{{Text: text, IsWarning: true}}
}

// WhyHidden gives the reason for the page's redacted fields.
func (v view) WhyHidden() string {
	if v.r.caller.isUnaudited.Load() {
		return "reading them cannot be recorded in the audit log now"
	}
	return "you do not have permission to read payloads in this queue"
}
