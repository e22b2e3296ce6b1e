package transport

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// rest serves the google.api.http bindings of the methods: paths below /v1/, JSON in and out, the same handlers as the
// Connect paths. Unlike a transcoding proxy it decodes straight into the request message, so that it can refuse what it
// does not know and say which field it was.
type rest struct {
	routes []*route
	log    *slog.Logger
}

// routeMatch holds the results of matchRoute.
type routeMatch struct {
	route           *route
	values, allowed []string
}

// serve handles a REST request. Only paths in the route table are served.
func (t *rest) serve(w http.ResponseWriter, r *http.Request, match routeMatch) {
	found, values, allowed := match.route, match.values, match.allowed
	if found == nil {
		if len(allowed) == 0 {
			t.notFound(w, r)
			return
		}
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		t.fail(w, http.StatusMethodNotAllowed, connect.Errorf(connect.CodeUnimplemented,
			"%s is not supported for this path; allowed: %s", r.Method, strings.Join(allowed, ", ")))
		return
	}
	req := found.method.newRequest()
	if status, err := found.decode(w, r, values, req); err != nil {
		apiErr, _ := apierror.From(err)
		t.fail(w, status, apiErr)
		return
	}
	res, err := found.method.call(r.Context(), req)
	if err != nil {
		apiErr, _ := apierror.From(err)
		t.fail(w, apierror.HTTPStatus[apiErr.Code()], apiErr)
		return
	}
	t.respond(w, found, res)
}

// notFound responds to an unknown path with a hint about the right one. An unknown procedure gets the code unimplemented, as
// Connect clients expect.
func (t *rest) notFound(w http.ResponseWriter, r *http.Request) {
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	if isProcedure := strings.Contains(strings.Trim(first, "."), "."); isProcedure {
		t.fail(w, http.StatusNotFound, connect.Errorf(connect.CodeUnimplemented, "no such procedure: %s", r.URL.Path))
		return
	}
	hint := "; the API is under /v1, such as GET /v1/jobs"
	if found, _, allowed := matchRoute(t.routes, r.Method, "/v1"+r.URL.EscapedPath()); found != nil || len(allowed) > 0 {
		hint = "; did you mean /v1" + r.URL.Path + "?"
	} else if strings.HasPrefix(r.URL.Path, "/v1/") {
		hint = ""
	}
	t.fail(w, http.StatusNotFound, connect.Errorf(connect.CodeNotFound, "no such path: %s%s", r.URL.Path, hint))
}

// respond writes the response message, or the field of it that the binding selects.
func (t *rest) respond(w http.ResponseWriter, found *route, res proto.Message) {
	if found.responseBody != nil {
		res = res.ProtoReflect().Get(found.responseBody).Message().Interface()
	}
	body, err := marshalJSON(res)
	if err == nil {
		body, err = userinput.InlineJSON(body, res.ProtoReflect().Descriptor())
	}
	if err != nil {
		t.log.Error("failed to encode the response", slog.String("procedure", found.method.procedure), slog.Any("error", err))
		t.fail(w, http.StatusInternalServerError, connect.NewError(connect.CodeInternal, "internal error"))
		return
	}
	t.write(w, http.StatusOK, body)
}

// restError is the body of an error response.
type restError struct {
	Code    string            `json:"code"`
	Message string            `json:"message"`
	Details []json.RawMessage `json:"details,omitempty"`
}

// fail writes an error. Details are readable JSON with their type in "@type".
func (t *rest) fail(w http.ResponseWriter, status int, err *connect.Error) {
	out := restError{Code: err.Code().String(), Message: err.Message()}
	for _, detail := range rpcerror.Details(err) {
		out.Details = append(out.Details, detailJSON(detail))
	}
	if name, value := apierror.Header(err); name != "" {
		w.Header().Set(name, value)
	}
	body, marshalErr := json.Marshal(out)
	if marshalErr != nil {
		panic(fmt.Sprintf("marshal own error: %v", marshalErr))
	}
	t.write(w, status, body)
}

// detailJSON is a detail's JSON with its type as first field.
func detailJSON(m proto.Message) json.RawMessage {
	body, err := marshalJSON(m)
	if err != nil {
		panic(fmt.Sprintf("marshal own error detail: %v", err))
	}
	head := fmt.Sprintf(`{"@type":%q`, m.ProtoReflect().Descriptor().FullName())
	if len(body) > len("{}") {
		head += ","
	}
	return append([]byte(head), body[1:]...)
}

func (t *rest) write(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)+1))
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	// w is the call, which records a failed write itself.
	_, _ = w.Write(append(body, '\n'))
}

// marshalJSON encodes without the random spaces that protojson puts in.
func marshalJSON(m proto.Message) ([]byte, error) {
	body, err := appendJSONResponse(nil, m)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	out.Grow(len(body) + 1)
	if err := json.Compact(&out, body); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// decode fills req from the body, path and query. status is meaningful only with an error.
func (rt *route) decode(w http.ResponseWriter, r *http.Request, values []string, req proto.Message) (status int, err error) {
	body, status, err := rt.readBody(w, r)
	if err != nil {
		return status, err
	}
	m := req.ProtoReflect()
	if len(body) > 0 {
		into := req
		if rt.body != nil {
			into = m.Mutable(rt.body).Message().Interface()
		}
		if field, text := decodeREST(repairReport(body), into); text != "" {
			if field == "" {
				text = wholeBody + " " + text
			} else if rt.body != nil {
				field = string(rt.body.Name()) + "." + field
			}
			return http.StatusBadRequest, apierror.InvalidField(field, "%s", text)
		}
	}
	var v validate.Violations
	rt.setPath(m, values, &v)
	rt.setQuery(m, r.URL, &v)
	if err := v.Err(); err != nil {
		return http.StatusBadRequest, err
	}
	if err := checkDecoded(req); err != nil {
		return http.StatusBadRequest, err
	}
	return http.StatusBadRequest, rt.maskEmptyFields(body, m)
}

// readBody reads a body where the binding has one. An absent body is an empty message.
func (rt *route) readBody(w http.ResponseWriter, r *http.Request) (body []byte, status int, err error) {
	limit := int64(rt.method.maxBytes)
	tooLarge := func() error {
		return apierror.InvalidField("", "the body is larger than the %d bytes allowed here", limit)
	}
	if r.ContentLength > limit {
		return nil, http.StatusRequestEntityTooLarge, tooLarge()
	}
	body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	var maxBytes *http.MaxBytesError
	var apiErr *connect.Error
	switch {
	case errors.As(err, &maxBytes):
		return nil, http.StatusRequestEntityTooLarge, tooLarge()
	case errors.As(err, &apiErr):
		return nil, apierror.HTTPStatus[apiErr.Code()], apiErr
	case err != nil:
		return nil, http.StatusBadRequest, rpcerror.Wrap(connect.CodeInvalidArgument, fmt.Errorf("read body: %w", err))
	case len(body) == 0:
		return nil, 0, nil
	case !rt.hasBody:
		return nil, http.StatusBadRequest, apierror.InvalidField("", "%s %s takes no body; use the query", r.Method, rt.pattern)
	}
	kind, params, mimeErr := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if charset, ok := params["charset"]; mimeErr != nil || kind != "application/json" || ok && !strings.EqualFold(charset, "utf-8") {
		return nil, http.StatusUnsupportedMediaType, apierror.InvalidField("",
			"the content type is %q; send application/json", r.Header.Get("Content-Type"))
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, http.StatusUnsupportedMediaType, apierror.InvalidField("", "content encoding %q is not accepted here", encoding)
	}
	return body, 0, nil
}

// setPath copies the path parameters into the message. A conflicting value in the body is a violation.
func (rt *route) setPath(m protoreflect.Message, values []string, v *validate.Violations) {
	for i, field := range rt.params {
		if has := m.Get(field).String(); has != "" && has != values[i] {
			v.Add(string(field.Name()), "is %q in the body and %q in the path", has, values[i])
			continue
		}
		m.Set(field, protoreflect.ValueOfString(values[i]))
	}
}

// setQuery puts the query's values into the message.
func (rt *route) setQuery(m protoreflect.Message, u *url.URL, v *validate.Violations) {
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		v.Add("", "the query is malformed: %v", err)
		return
	}
	for name, texts := range query {
		param, ok := rt.query[name]
		m, field := m, param.field
		if param.parent != nil {
			m = m.Mutable(param.parent).Message()
		}
		switch {
		case !ok:
			v.Add(name, "is not a query parameter of %s", rt.pattern)
		case field.IsList():
			list := m.Mutable(field).List()
			for _, text := range texts {
				if value, ok := parseScalar(field, text, v); ok {
					list.Append(value)
				}
			}
		case len(texts) > 1:
			v.Add(name, "is given %d times", len(texts))
		default:
			if value, ok := parseScalar(field, texts[0], v); ok {
				m.Set(field, value)
			}
		}
	}
}

// parseScalar reads a query value of the field's kind.
func parseScalar(field protoreflect.FieldDescriptor, text string, v *validate.Violations) (protoreflect.Value, bool) {
	name := string(field.Name())
	switch field.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text), true
	case protoreflect.BoolKind:
		if text == "true" || text == "false" {
			return protoreflect.ValueOfBool(text == "true"), true
		}
		v.Add(name, "is %q; it must be true or false", text)
	case protoreflect.Int32Kind:
		if n, err := strconv.ParseInt(text, 10, 32); err == nil {
			return protoreflect.ValueOfInt32(int32(n)), true
		}
		v.Add(name, "is %q; it must be a number", text)
	case protoreflect.Uint32Kind:
		if n, err := strconv.ParseUint(text, 10, 32); err == nil {
			return protoreflect.ValueOfUint32(uint32(n)), true
		}
		v.Add(name, "is %q; it must be a non-negative integer", text)
	case protoreflect.Uint64Kind:
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			return protoreflect.ValueOfUint64(n), true
		}
		v.Add(name, "is %q; it must be a non-negative integer", text)
	case protoreflect.EnumKind:
		enum := field.Enum().Values().ByName(protoreflect.Name(text))
		if enum == nil {
			enum, _ = userinput.ParseEnum(text, field.Enum())
		}
		if enum != nil {
			return protoreflect.ValueOfEnum(enum.Number()), true
		}
		v.Add(name, "is %q; it must be one of %s, or a full name such as %s", text, userinput.ShortNames(field.Enum()), field.Enum().Values().Get(1).Name())
	case protoreflect.MessageKind:
		if field.Message().FullName() == fieldMaskName {
			mask := &fieldmaskpb.FieldMask{Paths: strings.Split(text, ",")}
			return protoreflect.ValueOfMessage(mask.ProtoReflect()), true
		}
		if field.Message().FullName() == "google.protobuf.Duration" {
			d, err := userinput.ParseDuration(text)
			if err != nil {
				v.Add(name, "%s", err)
			}
			return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), err == nil
		}
		t, err := parseQueryTime(field, text)
		if err == nil {
			return protoreflect.ValueOfMessage(timestamppb.New(t).ProtoReflect()), true
		}
		v.Add(name, "%s", err)
	}
	return protoreflect.Value{}, false
}

// parseQueryTime parses a time from a query, where the + of an offset arrives as a space unless the sender has escaped it.
func parseQueryTime(field protoreflect.FieldDescriptor, text string) (time.Time, error) {
	t, err := userinput.ParseTimeOf(field, text, "")
	if at := strings.LastIndexByte(text, ' '); err != nil && at >= 0 {
		if t, err := userinput.ParseTime(text[:at]+"+"+text[at+1:], ""); err == nil {
			return t, nil
		}
	}
	return t, err
}
