package transport

import (
	"context"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// keyHeader asks that sending a request twice has the effect of sending it once.
const keyHeader = "Idempotency-Key"

// withRetryKey wraps a handler so that it honours keyHeader in every protocol, or refuses the request.
func withRetryKey(facts *callspec.Call, handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		if keys := ctx.Value(exchangeKey{}).(*exchange).retryKeys; len(keys) > 0 {
			if err := setRetryKey(facts, req, keys); err != nil {
				return nil, err
			}
		}
		return handle(ctx, req)
	}
}

// setRetryKey copies the value of keyHeader to the call's retry key. Without such a field, the request must be idempotent as it is.
func setRetryKey(facts *callspec.Call, req proto.Message, keys []string) error {
	if facts.Key == nil {
		if facts.IsSafeToRetry(req) {
			return nil
		}
		return apierror.InvalidField("", "this call cannot honour the header %s; %s", keyHeader, remedyForKey(facts))
	}
	switch given := facts.Key.In(req); {
	case len(keys) > 1, given != "" && given != keys[0]:
		return apierror.InvalidField(facts.RetryKey, "is given more than once, because the header %s sets it too; give only one", keyHeader)
	case keys[0] == "":
		return apierror.InvalidField(facts.RetryKey, "is set by the header %s, which is empty; give it a value, or remove it", keyHeader)
	}
	req.ProtoReflect().Set(facts.Key[0], protoreflect.ValueOfString(keys[0]))
	return nil
}

func remedyForKey(facts *callspec.Call) string {
	switch {
	case facts.RetryIfSet != "":
		return "set " + facts.RetryIfSet + ", which makes the request safe to repeat"
	case facts.RetryUnlessSet != "":
		return "remove either the header or " + facts.RetryUnlessSet + ", without which the request is safe to repeat"
	}
	return "remove it, and read the current state before you repeat the request"
}
