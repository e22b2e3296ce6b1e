package transport

import (
	"context"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// withPayloadForms wraps a handler so that it sees only the bytes form of a replacement payload, and returns only bytes. Forms
// inside the items of a batch are read by the handlers, because each item fails on its own.
func withPayloadForms(handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		var v validate.Violations
		formatted := req
		switch req := req.(type) {
		case *carillonv1.ExchangeRequest:
			formatted = req.Claim
		case *carillonv1.UpdateJobRequest:
			if p := req.Job; p != nil {
				p.Payload, p.PayloadText, p.PayloadJson = v.Data("job.payload", p.Payload, p.PayloadText, p.PayloadJson), nil, nil
			}
			maskPayloadForms(req.UpdateMask)
		case *carillonv1.RequeueDeadLettersRequest:
			req.Payload, req.PayloadText, req.PayloadJson = v.Data("payload", req.Payload, req.PayloadText, req.PayloadJson), nil, nil
		}
		var format carillonv1.PayloadFormat
		if req, ok := formatted.(interface {
			GetPayloadFormat() carillonv1.PayloadFormat
		}); ok {
			format = req.GetPayloadFormat()
		}
		if err := v.Err(); err != nil {
			return nil, err
		}
		res, err := handle(ctx, req)
		if err == nil && format != carillonv1.PayloadFormat_PAYLOAD_FORMAT_UNSPECIFIED {
			formatPayloads(res, format)
		}
		return res, err
	}
}

// maskPayloadForms makes a mask that names any form of the payload name its bytes form.
func maskPayloadForms(mask *fieldmaskpb.FieldMask) {
	for i, path := range mask.GetPaths() {
		switch path {
		case "payload_text", "payloadText", "payload_json", "payloadJson":
			mask.Paths[i] = "payload"
		}
	}
}

// formatPayloads converts the payloads and results of a response. It runs after redaction, which therefore deals only with bytes.
func formatPayloads(res any, format carillonv1.PayloadFormat) {
	execution := func(e *carillonv1.Execution) {
		if e != nil {
			e.Payload, e.PayloadText, e.PayloadJson = formsOf(e.Payload, format)
			e.Result, e.ResultText, e.ResultJson = formsOf(e.Result, format)
		}
	}
	entry := func(e *carillonv1.JournalEntry) {
		if e != nil {
			e.Result, e.ResultText, e.ResultJson = formsOf(e.Result, format)
		}
	}
	switch res := res.(type) {
	case *carillonv1.RecordJournalResponse:
		for _, r := range res.Results {
			entry(r.Entry)
		}
	case interface {
		GetEntries() []*carillonv1.JournalEntry
	}:
		for _, e := range res.GetEntries() {
			entry(e)
		}
	case *carillonv1.ExchangeResponse:
		formatPayloads(res.Claim, format)
	case *carillonv1.ClaimResponse:
		for _, l := range res.GetLeases() {
			l.Payload, l.PayloadText, l.PayloadJson = formsOf(l.Payload, format)
		}
	case *carillonv1.GetJobResponse:
		res.Job.Payload, res.Job.PayloadText, res.Job.PayloadJson = formsOf(res.Job.Payload, format)
		for _, s := range res.Job.Steps {
			s.Payload, s.PayloadText, s.PayloadJson = formsOf(s.Payload, format)
		}
	case interface {
		GetExecutions() []*carillonv1.Execution
	}:
		for _, e := range res.GetExecutions() {
			execution(e)
		}
	case interface{ GetExecution() *carillonv1.Execution }:
		execution(res.GetExecution())
	}
}

// formsOf returns data in the requested form, or in the next one that it fits. Empty data has no form.
func formsOf(data []byte, format carillonv1.PayloadFormat) (raw []byte, text, jsonText *string) {
	switch {
	case len(data) == 0 || !utf8.Valid(data):
		return data, nil, nil
	case format == carillonv1.PayloadFormat_PAYLOAD_FORMAT_JSON && userinput.IsShallowJSON(data, limits.MaxInlineDepth):
		// REST puts it into the response as it is, where a value that the worker cannot decode would cost it the claim's other leases too.
		return nil, nil, new(string(data))
	}
	return nil, new(string(data)), nil
}
