package transport

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// jsonErrorPosition matches the position in a protojson error, such as "(line 1:24)", counted in characters from 1. The
// error does not always name the field, so this file derives the field from the position.
var jsonErrorPosition = regexp.MustCompile(`\(line (\d+):(\d+)\)`)

// maxPathSteps limits the length of the path in an error, since nothing else limits the nesting of a document.
const maxPathSteps = 16

// jsonStep is an object or list that encloses a position in a document.
type jsonStep struct {
	list  bool
	index int    // of the list's element, from 0; -1 before the first
	name  string // of the object's member
	value bool   // a name was read and its value comes next
}

// jsonPosition is where decoding stopped: the enclosing objects and lists, and the value there, if any.
type jsonPosition struct {
	open []jsonStep
	// value is the value's first token. It is nil if decoding stopped at a name, a closing bracket or the end of the input.
	value json.Token
}

// errorPosition is where a protojson error about data stopped.
func errorPosition(data []byte, text string) jsonPosition {
	match := jsonErrorPosition.FindStringSubmatch(text)
	if match == nil {
		return positionAt(data, len(data)) // the input is truncated
	}
	line, lineErr := strconv.Atoi(match[1])
	column, columnErr := strconv.Atoi(match[2])
	if lineErr != nil || columnErr != nil {
		return jsonPosition{}
	}
	return positionAt(data, userinput.OffsetOf(data, line, column))
}

// positionAt returns the position of the token at offset, or of the first syntax error before it.
func positionAt(data []byte, offset int) jsonPosition {
	var open []jsonStep
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	for {
		token, err := d.Token()
		if err != nil {
			return jsonPosition{open: open}
		}
		delim, isDelim := token.(json.Delim)
		reached := d.InputOffset() > int64(offset)
		if closes := isDelim && (delim == '}' || delim == ']'); closes {
			if reached {
				return jsonPosition{open: open}
			}
			open = open[:len(open)-1]
			continue
		}
		if n := len(open); n > 0 {
			switch top := &open[n-1]; {
			case top.list:
				top.index++
			case !top.value:
				top.name, top.value = token.(string), true
				if reached {
					return jsonPosition{open: open}
				}
				continue
			default:
				top.value = false
			}
		}
		if reached {
			return jsonPosition{open: open, value: token}
		}
		if isDelim {
			open = append(open, jsonStep{list: delim == '[', index: -1})
		}
	}
}

// schemaPosition is a jsonPosition resolved against the message's schema.
type schemaPosition struct {
	// path is the field's path, using proto names for known fields.
	path string
	// in is the message that contains the last name in path, or nil if that message is unknown.
	in protoreflect.MessageDescriptor
	// field is the descriptor of that name, or nil if in has no such field.
	field protoreflect.FieldDescriptor
	// element reports that the position is an element of the list or map field rather than the whole field.
	element bool
}

// schemaPositionOf resolves the enclosing objects and lists against the schema md.
func schemaPositionOf(md protoreflect.MessageDescriptor, open []jsonStep) schemaPosition {
	pos := schemaPosition{in: md}
	var b strings.Builder
	for _, step := range open[:min(len(open), maxPathSteps)] {
		switch {
		case step.list && step.index >= 0:
			b.WriteString("[" + strconv.Itoa(step.index) + "]")
			pos.element = true
		case !step.list && step.name != "":
			if b.Len() > 0 {
				b.WriteByte('.')
			}
			if pos.field != nil && pos.field.IsMap() && !pos.element {
				pos.element = true
				md = pos.field.MapValue().Message()
				b.WriteString(step.name)
				continue
			}
			pos.in, pos.field, pos.element = md, fieldNamed(md, step.name), false
			md = nil
			if pos.field == nil {
				b.WriteString(step.name)
				continue
			}
			if !pos.field.IsMap() {
				md = pos.field.Message()
			}
			b.WriteString(string(pos.field.Name()))
		}
	}
	pos.path = b.String()
	return pos
}

// fieldNamed finds a field by either spelling; nil if there is none, or no schema.
func fieldNamed(md protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if md == nil {
		return nil
	}
	if field := md.Fields().ByJSONName(name); field != nil {
		return field
	}
	return md.Fields().ByTextName(name)
}
