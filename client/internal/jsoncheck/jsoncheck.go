// Package jsoncheck finds what encoding/json would silently change in a job's argument. Its functions are pure.
package jsoncheck

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"unicode/utf8"
)

const (
	// maxExact is the largest integer up to which a float64 holds all others.
	maxExact = 1 << 53
	// maxDepth ends the search in a cycle through fields that encoding/json leaves out.
	maxDepth = 32
)

// Unmarshal is json.Unmarshal, except that it also reports the first field that T lacks.
func Unmarshal[T any](data []byte) (value T, unknown, err error) {
	var strict T
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if unknown = decoder.Decode(&strict); unknown == nil && decoder.InputOffset() == int64(len(data)) {
		return strict, nil, nil
	}
	if err := json.Unmarshal(data, &value); err != nil {
		return value, nil, err
	}
	return value, unknown, nil
}

// Change describes a part of value that would differ after it was encoded and then decoded as a T, or returns nil.
// It trusts types that encode themselves, and skips unexported fields.
func Change[T any](value T) error { return change(reflect.ValueOf(&value).Elem(), false, 0) }

// isUntyped is set inside an interface, where the decoder does not know the original types.
func change(v reflect.Value, isUntyped bool, depth int) (err error) {
	if !v.IsValid() || depth > maxDepth {
		return nil
	}
	t, kind := v.Type(), v.Kind()
	isOpaque := encodesItself(t) || kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8
	switch {
	case isUntyped && (isOpaque || kind == reflect.Struct):
		return fmt.Errorf("a %s in an interface arrives in its JSON form", t)
	case isOpaque:
	case isUntyped && (v.CanInt() && (v.Int() > maxExact || v.Int() < -maxExact) || v.CanUint() && v.Uint() > maxExact):
		return errors.New("an integer above 2^53 in an interface is rounded")
	case isUntyped && t == reflect.TypeFor[json.Number]():
		return errors.New("a json.Number in an interface arrives as a float64")
	case isUntyped && kind == reflect.Map && t.Key().Kind() != reflect.String:
		return fmt.Errorf("a %s in an interface arrives with string keys", t)
	case kind == reflect.Struct && !hasEncodedField(t) && !v.IsZero():
		return fmt.Errorf("a %s has no exported fields, and arrives empty", t)
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return errors.New("the invalid UTF-8 in a string is replaced")
	case kind == reflect.Interface && t.NumMethod() > 0 && !v.IsNil():
		return fmt.Errorf("the interface %s cannot be decoded", t)
	case kind == reflect.Interface, kind == reflect.Pointer:
		return change(v.Elem(), isUntyped || kind == reflect.Interface, depth+1)
	case kind == reflect.Slice, kind == reflect.Array:
		for i := 0; i < v.Len() && err == nil; i++ {
			err = change(v.Index(i), isUntyped, depth+1)
		}
	case kind == reflect.Map:
		for it := v.MapRange(); err == nil && it.Next(); {
			err = errors.Join(change(it.Key(), false, depth+1), change(it.Value(), isUntyped, depth+1))
		}
	case kind == reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); isEncoded(f) && f.Tag.Get("json") != "-" {
				if err := change(v.Field(i), false, depth+1); err != nil {
					return fmt.Errorf("%s: %w", f.Name, err)
				}
			}
		}
	}
	return err
}

func encodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func isEncoded(f reflect.StructField) bool { return f.IsExported() || f.Anonymous }

func hasEncodedField(t reflect.Type) bool {
	for i := range t.NumField() {
		if isEncoded(t.Field(i)) {
			return true
		}
	}
	return false
}
