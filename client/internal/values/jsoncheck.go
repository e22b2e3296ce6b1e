package values

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// This file finds what encoding/json would silently change in an argument or a result.

const (
	// maxExact is the largest integer up to which a float64 holds all others.
	maxExact = 1 << 53
	// maxDepth ends the search in a cycle through fields that encoding/json leaves out.
	maxDepth = 32
)

// unmarshalChecked is json.Unmarshal, except that it also reports the first field that T lacks.
func unmarshalChecked[T any](data []byte) (value T, unknown, err error) {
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

// checkRounding describes an integer in data that is rounded because T has an interface in its place, or returns nil.
func checkRounding[T any](data []byte) error {
	if !hasLongNumber(data) {
		return nil
	}
	var exact T
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&exact) != nil {
		return nil // Unmarshal reports it
	}
	return checkUnchanged(exact)
}

// hasLongNumber reports whether data has as many consecutive digits as maxExact.
func hasLongNumber(data []byte) bool {
	digits := 0
	for _, b := range data {
		if b < '0' || b > '9' {
			digits = 0
		} else if digits++; digits == 16 {
			return true
		}
	}
	return false
}

// isRounded reports whether n is an integer that does not survive as a float64.
func isRounded(n json.Number) bool {
	f, _ := n.Float64()
	return !strings.ContainsAny(string(n), ".eE") && strconv.FormatFloat(f, 'f', -1, 64) != string(n)
}

// checkUnchanged describes a part of value that would differ after it was encoded and then decoded as a T, or returns nil.
// It trusts types that encode themselves, and skips unexported fields.
func checkUnchanged[T any](value T) error { return change(reflect.ValueOf(&value).Elem(), false, 0) }

// isUntyped is set inside an interface, where the decoder does not know the original types.
func change(v reflect.Value, isUntyped bool, depth int) (err error) {
	if !v.IsValid() || depth > maxDepth {
		return nil
	}
	t, kind := v.Type(), v.Kind()
	isOpaque := encodesItself(t) || kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8
	switch {
	case isUntyped && (isOpaque || kind == reflect.Struct):
		return fmt.Errorf("a %s in an interface arrives in its JSON form; declare its type instead of any", t)
	case isOpaque:
	case isUntyped && (v.CanInt() && (v.Int() > maxExact || v.Int() < -maxExact) || v.CanUint() && v.Uint() > maxExact),
		isUntyped && t == reflect.TypeFor[json.Number]() && isRounded(json.Number(v.String())):
		return errors.New("an integer above 2^53 in an interface is rounded; declare its type instead of any, or use a string")
	case isUntyped && kind == reflect.Map && t.Key().Kind() != reflect.String:
		return fmt.Errorf("a %s in an interface arrives with string keys; declare its type instead of any", t)
	case kind == reflect.Struct && !hasEncodedField(t) && !v.IsZero():
		return fmt.Errorf("a %s has no exported fields, and arrives empty; export them, or tag the field `json:\"-\"`", t)
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return errors.New("the invalid UTF-8 in a string is replaced; use []byte")
	case kind == reflect.Interface && t.NumMethod() > 0 && !v.IsNil():
		return fmt.Errorf("the interface %s cannot be decoded; declare a concrete type", t)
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
