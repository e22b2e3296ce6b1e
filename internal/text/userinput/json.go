package userinput

import (
	"bytes"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// FieldError reports an invalid value in a JSON document.
type FieldError struct {
	// Path locates the value by proto field names, such as items[1].job.lease.
	Path string
	Err  error
}

func (e *FieldError) Error() string { return e.Path + " " + e.Err.Error() }

// within prepends a field name or an index such as [1] to the path of e, which may be nil.
func (e *FieldError) within(step string) *FieldError {
	if e == nil {
		return nil
	}
	if e.Path != "" && e.Path[0] != '[' {
		step += "."
	}
	e.Path = step + e.Path
	return e
}

// Document is a JSON text that was rewritten for protojson.
type Document struct {
	// JSON is the canonical text. It is the input itself if that was already canonical.
	JSON []byte

	original []byte
	shifts   []shift
}

// shift records that an offset in the rewritten text corresponds to one in the original, and so do those that follow.
type shift struct{ rewritten, original int }

// Canonical rewrites a JSON object of the given message type so that protojson reads it. It converts the forms that this package
// accepts, expands the shorthands of schedules, and turns the value of each *_json field into a string of compact JSON text. It
// leaves syntax errors, unknown fields and values of the wrong type for protojson to report.
func Canonical(data []byte, message protoreflect.MessageDescriptor) (Document, *FieldError) {
	r := rewriter{convert: canonicalValue, shorthands: true}
	return r.document(data, message)
}

// InlineJSON is the reverse of Canonical for *_json fields: in the output of protojson, it replaces their strings with the JSON
// values that they hold.
func InlineJSON(data []byte, message protoreflect.MessageDescriptor) ([]byte, error) {
	if !bytes.Contains(data, []byte(`Json":`)) {
		return data, nil
	}
	r := rewriter{convert: inlinedValue}
	doc, err := r.document(data, message)
	if err != nil {
		return nil, err
	}
	return doc.JSON, nil
}

// CheckBase64 applies the rule of ParseBase64 to the bytes fields of canonical JSON.
func CheckBase64(data []byte, message protoreflect.MessageDescriptor) *FieldError {
	r := rewriter{convert: checkedBytes}
	_, err := r.document(data, message)
	return err
}

// EmptyFields returns the paths, in JSON names, of the members of a JSON object that left no value in m when it was decoded from
// that object: nulls, zeros, and empty texts, lists and objects.
func EmptyFields(data []byte, m protoreflect.Message) (paths []string) {
	c := openCursor(data)
	defer c.close()
	if c.in.PeekKind() != '{' {
		return nil
	}
	for name := range c.members() {
		key, _ := unquote(name)
		field, value := fieldNamed(m.Descriptor(), key), c.value()
		switch {
		case field == nil || holdsJSON(field) || c.err != nil:
		case !m.Has(field):
			if oneof := field.ContainingOneof(); oneof == nil || oneof.IsSynthetic() {
				paths = append(paths, field.JSONName())
			}
		case field.Message() == nil || field.IsMap() || field.IsList() || value[0] != '{':
		case len(bytes.TrimSpace(value[1:])) == len("}"):
			paths = append(paths, field.JSONName())
		default:
			for _, inner := range EmptyFields(value, m.Get(field).Message()) {
				paths = append(paths, field.JSONName()+"."+inner)
			}
		}
	}
	return paths
}

// errorPosition matches the position in a protojson error. Columns are counted in characters from 1.
var errorPosition = regexp.MustCompile(`\(line (\d+):(\d+)\)`)

// Relocate changes the position in a protojson error about d.JSON to the corresponding position in the original text.
func (d Document) Relocate(message string) string {
	match := errorPosition.FindStringSubmatch(message)
	if match == nil || len(d.shifts) == 0 {
		return message
	}
	line, _ := strconv.Atoi(match[1]) // the pattern admits only digits
	column, _ := strconv.Atoi(match[2])
	offset, last := OffsetOf(d.JSON, line, column), shift{}
	for _, s := range d.shifts {
		if s.rewritten <= offset {
			last = s
		}
	}
	before := d.original[:min(last.original+offset-last.rewritten, len(d.original))]
	line, column = bytes.Count(before, []byte("\n"))+1, utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])+1
	return strings.Replace(message, match[0], fmt.Sprintf("(line %d:%d)", line, column), 1)
}

// OffsetOf returns the byte offset of a line and column, or len(data) if they are out of range.
func OffsetOf(data []byte, line, column int) int {
	offset := 0
	for ; line > 1; line-- {
		end := bytes.IndexByte(data[offset:], '\n')
		if end < 0 {
			return len(data)
		}
		offset += end + 1
	}
	for ; column > 1 && offset < len(data); column-- {
		_, n := utf8.DecodeRune(data[offset:])
		offset += n
	}
	return offset
}

func fieldNamed(message protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if field := message.Fields().ByJSONName(name); field != nil {
		return field
	}
	return message.Fields().ByTextName(name)
}
