package console

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"mime"
	"strings"
	"unicode"
	"unicode/utf8"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxShownText and maxShownBinary limit the bytes of a value that a page shows: the start and the end of a text, or the
	// start of binary data. The rest can be downloaded.
	maxShownText   = 16 << 10
	maxShownBinary = 512
	// maxIndentedDepth limits the nesting of JSON that is indented, because the indentation grows with its square.
	maxIndentedDepth = 32
)

// storedValue is a payload, progress or result as the part "storedValue" shows it.
type storedValue struct {
	Name string
	// Format is "JSON", "Text" or "Binary", or empty if there is no value.
	Format string
	Size   int
	// Text is the value or its start. If it is too long, Omitted counts the bytes that are missing after it, and End is the
	// end of a text.
	Text, End string
	Omitted   int
	Download  string
}

func newStoredValue(name string, data []byte, download string) storedValue {
	v := storedValue{Name: name, Size: len(data), Download: download}
	switch {
	case len(data) == 0:
	case !isPlainText(data):
		shown := min(len(data), maxShownBinary)
		v.Format, v.Text, v.Omitted = "Binary", hex.Dump(data[:shown]), len(data)-shown
	default:
		v.Format, v.Text = "Text", string(data)
		if json.Valid(data) {
			v.Format = "JSON"
		}
		var indented bytes.Buffer
		if len(data) > maxShownText {
			// The cuts may split characters.
			v.Text, v.End = strings.ToValidUTF8(v.Text[:maxShownText/2], ""), strings.ToValidUTF8(v.Text[len(data)-maxShownText/2:], "")
			v.Omitted = len(data) - len(v.Text) - len(v.End)
		} else if userinput.IsShallowJSON(data, maxIndentedDepth) && json.Indent(&indented, data, "", "  ") == nil {
			v.Text = indented.String()
		}
	}
	return v
}

// newOutputValue is newStoredValue for what a worker returned, which may be a program's output for a terminal.
func newOutputValue(name string, data []byte, download string) storedValue {
	plain := []byte(attemptlog.Plain(string(data)))
	if json.Valid(data) || !isPlainText(plain) {
		return newStoredValue(name, data, download)
	}
	v := newStoredValue(name, plain, download)
	v.Format, v.Size = cmp.Or(v.Format, "Text"), len(data)
	return v
}

// isPlainText reports whether data is UTF-8 without control characters, other than white space and a terminal's escapes.
func isPlainText(data []byte) bool {
	return utf8.Valid(data) && !bytes.ContainsFunc(data, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) && r != '\x1b' })
}

// downloadValue sends a job's payload, or an execution's payload, progress or result, as a file.
func downloadValue(r *request) error {
	field := r.value("field")
	var values map[string][]byte
	var isRedacted bool
	if id := r.value("execution"); id != "" {
		res, err := call(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: id, WithPayload: field == "payload"})
		if err != nil {
			return err
		}
		e := res.Execution
		values, isRedacted = map[string][]byte{"payload": e.Payload, "progress": e.Progress, "result": e.Result}, e.Redacted
	} else {
		res, err := call(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: r.value("job")})
		if err != nil {
			return err
		}
		values, isRedacted = map[string][]byte{"payload": res.Job.Payload}, res.Job.Redacted
	}
	data, exists := values[field]
	if !exists {
		return badInput("there is no value %.100q to download", field)
	}
	return r.sendValue(field, data, isRedacted)
}

func (r *request) sendValue(filename string, data []byte, isRedacted bool) error {
	if isRedacted {
		return connect.NewError(connect.CodePermissionDenied, "a download needs permission to read payloads")
	}
	r.w.Header().Set("Content-Type", "application/octet-stream")
	r.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": filename}))
	_, _ = r.w.Write(data) // an error means that the visitor has gone
	return nil
}

// protection says why payloads, results and error text are missing from a response. Its zero value means that they are not.
type protection struct {
	// IsHidden is set if the visitor may not read them. IsUnaudited is also set if that is only because the audit log is unavailable.
	IsHidden, IsUnaudited bool
	// IsWithheld is set if a live refresh left them out; see caller.withholdsAudited.
	IsWithheld bool
}

func (r *request) protectionOf(isRedacted bool, tenant, queue string) protection {
	isWithheld := isRedacted && r.caller.withholdsAudited && r.can(access.ReadPayloads, tenant, queue)
	return protection{IsHidden: isRedacted && !isWithheld, IsUnaudited: isRedacted && r.caller.isUnaudited.Load(), IsWithheld: isWithheld}
}

// errorText is an error message as the part "errorText" shows it.
type errorText struct {
	// ID is the id of the element. It must change when the message may have changed.
	ID, Text string
	// Type is the error's type, unless the text names it too. ErrorLocation is its file and line.
	Type, ErrorLocation string
	protection
}

// errorCause is a message that has the type and location of an error.
type errorCause interface {
	GetErrorType() string
	GetErrorLocation() string
}

// WithCause adds the type and the location of the error.
func (e errorText) WithCause(cause errorCause) errorText {
	e.Type, e.ErrorLocation = typeUnlessNamed(cause.GetErrorType(), e.Text), cause.GetErrorLocation()
	return e
}

// typeUnlessNamed returns the type of an error, or "" if its message begins with that.
func typeUnlessNamed(errorType, message string) string {
	if strings.HasPrefix(message, errorType) {
		return ""
	}
	return errorType
}

// ErrorText describes an error message from a queue of the current tenant. key identifies the message within the page.
func (v view) ErrorText(key, text string, isRedacted bool, queue string) errorText {
	return errorText{ID: "error-" + key, Text: attemptlog.Plain(text), protection: v.r.protectionOf(isRedacted, v.Tenant, queue)}
}
