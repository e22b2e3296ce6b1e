package transport

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// jsonErrorPosition matches the position in a protojson error, such as "(line 1:24)", counted in characters from 1. The
// error does not always name the field, so this file derives the field from the position.
var jsonErrorPosition = regexp.MustCompile(`\(line (\d+):(\d+)\)`)

// jsonPosition is where decoding stopped.
type jsonPosition struct {
	pointer jsontext.Pointer
	// value is the first token of the value there. It is the zero Token at a name, a closing bracket or a syntax error.
	value jsontext.Token
	// badCharacter describes a syntax error that is caused by an invalid character.
	badCharacter string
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
	in := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(true))
	for {
		token, err := in.ReadToken()
		if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			return jsonPosition{pointer: syntax.JSONPointer, badCharacter: userinput.DescribeBadCharacter(data[syntax.ByteOffset:])}
		}
		if err != nil {
			return jsonPosition{}
		}
		if in.InputOffset() <= int64(offset) {
			continue
		}
		container, tokens := in.StackIndex(in.StackDepth())
		if isName := container == '{' && tokens%2 == 1; isName || token.Kind() == '}' || token.Kind() == ']' {
			return jsonPosition{pointer: in.StackPointer()}
		}
		return jsonPosition{pointer: in.StackPointer(), value: token.Clone()}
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

// schemaPositionOf resolves a pointer against the schema md, as far as the first name that the schema lacks.
func schemaPositionOf(md protoreflect.MessageDescriptor, pointer jsontext.Pointer) schemaPosition {
	pos := schemaPosition{in: md}
	for step := range pointer.Tokens() {
		switch {
		case pos.field != nil && pos.isWhole() && pos.field.IsList():
			pos.path, pos.element = pos.path+"["+step+"]", true
			continue
		case pos.field != nil && pos.isWhole():
			pos.path, pos.element = pos.path+"."+step, true
			continue
		case pos.field != nil:
			md = pos.elementField().Message()
		}
		pos.in, pos.field, pos.element = md, fieldNamed(md, step), false
		if pos.field == nil {
			pos.path += "." + step
			break
		}
		pos.path += "." + string(pos.field.Name())
	}
	pos.path = strings.TrimPrefix(pos.path, ".")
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
