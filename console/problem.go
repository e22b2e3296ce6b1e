package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode"
	"unicode/utf8"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// problem is an error as the visitor sees it: as a page of its own, or within a page through the template "problem".
type problem struct {
	Status int
	// Message gives the cause, and Hint says what to do.
	Title, Message, Hint string
	// Fields maps the paths of invalid fields in the API request, such as "job.queue", to what is wrong with them.
	Fields map[string]string
}

func (p *problem) Error() string { return p.Message }

const retryHint = "Try again in a moment. It is safe to submit a form again. If this lasts, check the alarms on the overview."

var problems = map[connect.Code]problem{
	connect.CodeInvalidArgument:    {Status: http.StatusBadRequest, Title: "Check your input"},
	connect.CodeOutOfRange:         {Status: http.StatusBadRequest, Title: "Check your input"},
	connect.CodeUnauthenticated:    {Status: http.StatusUnauthorized, Title: "Sign in"},
	connect.CodePermissionDenied:   {Status: http.StatusForbidden, Title: "Not allowed", Hint: "Ask an administrator for access."},
	connect.CodeNotFound:           {Status: http.StatusNotFound, Title: "Not found"},
	connect.CodeAlreadyExists:      {Status: http.StatusConflict, Title: "That already exists"},
	connect.CodeAborted:            {Status: http.StatusConflict, Title: "It was changed in the meantime", Hint: "Reload it and try again."},
	connect.CodeFailedPrecondition: {Status: http.StatusConflict, Title: "That is not possible now"},
	connect.CodeResourceExhausted:  {Status: http.StatusTooManyRequests, Title: "A limit was reached"},
	connect.CodeUnavailable:        {Status: http.StatusServiceUnavailable, Title: "The cluster is not responding", Hint: retryHint},
	connect.CodeDeadlineExceeded:   {Status: http.StatusGatewayTimeout, Title: "The cluster took too long", Hint: retryHint},
}

// problemOf describes an error for the visitor. It returns nil for nil.
func problemOf(err error) *problem {
	if err == nil {
		return nil
	}
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	code := connect.CodeOf(err)
	if errors.Is(err, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	p, isKnown := problems[code]
	if !isKnown {
		p = problem{Status: http.StatusInternalServerError, Title: "Something went wrong", Hint: "The node's log may have details."}
	}
	p.Message, p.Fields = sentence(messageOf(err)), map[string]string{}
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		for _, detail := range rpcerror.Details(apiErr) {
			if v, ok := detail.(*v1.FieldViolation); ok {
				p.Fields[v.Field] = cmp.Or(p.Fields[v.Field], v.Description)
			}
		}
	}
	return &p
}

// missingNotice says why an addition to a page could not be loaded. It returns "" for nil, and if that is to be expected: the visitor
// lacks permission, or the subject is gone.
func missingNotice(what string, err error) string {
	if code := connect.CodeOf(err); err == nil || code == connect.CodePermissionDenied || code == connect.CodeNotFound {
		return ""
	}
	return what + " is unavailable. " + problemOf(err).Message
}

// badInput returns the error for a value that the console itself rejects.
func badInput(format string, args ...any) error {
	return rpcerror.Wrap(connect.CodeInvalidArgument, fmt.Errorf(format, args...))
}

// messageOf returns the text of an error without the API's code.
func messageOf(err error) string {
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		return apiErr.Message()
	}
	return err.Error()
}

// sentence gives a message a capital letter and a full stop. A first word that looks like a field or an id keeps its case.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	word, _, _ := strings.Cut(text, " ")
	if !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) {
		first, size := utf8.DecodeRuneInString(text)
		text = string(unicode.ToUpper(first)) + text[size:]
	}
	if strings.ContainsAny(text[len(text)-1:], ".?!") {
		return text
	}
	return text + "."
}

// fail responds with the error of a page or an action.
func (r *request) fail(err error) {
	if connect.CodeOf(err) == connect.CodeUnauthenticated {
		r.askToSignIn(err)
		return
	}
	p := problemOf(err)
	if p.Status == http.StatusInternalServerError && r.in.Context().Err() == nil {
		r.console.cfg.Logger.Error("console page failed", "page", r.name, "error", err)
	}
	data := struct {
		*problem
		Back string
	}{p, r.back("")}
	if err := r.renderStatus(p.Status, "error", p.Title, data); err != nil {
		r.console.cfg.Logger.Error("console error page failed", "page", r.name, "error", err)
		http.Error(r.w, p.Message, p.Status)
	}
}
