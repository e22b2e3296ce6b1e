package journal

import (
	"encoding/json"
	"reflect"
)

// maxDepth is how many structs deep the numbers are kept.
const maxDepth = 3

var errorType = reflect.TypeFor[error]()

// value is an error or one of its fields. At most one of its fields is set.
type value struct {
	JSON   json.RawMessage   `json:"json,omitempty"`
	Fields map[string]*value `json:"fields,omitempty"`
	// Error is the message of a field of the type error.
	Error *string `json:"error,omitempty"`
}

// storeError returns the fields of an error, exported or not, that JSON preserves. Of the structs in its other fields, such as an HTTP
// response, it keeps only the exported numbers, because their text may have credentials.
func storeError(err error) (stored *value) {
	defer func() { _ = recover() }() // in a MarshalJSON method
	v := reflect.New(reflect.TypeOf(err)).Elem()
	v.Set(reflect.ValueOf(err))
	if v = reflect.Indirect(v); v.Kind() == reflect.Struct {
		return storeFields(v, 0)
	}
	return storeJSON(v)
}

func storeFields(v reflect.Value, depth int) *value {
	if v = reflect.Indirect(v); v.Kind() != reflect.Struct || depth > maxDepth {
		return nil
	}
	fields := map[string]*value{}
	for i := range v.NumField() {
		field, info := accessible(v.Field(i)), v.Type().Field(i)
		isNumber := field.CanInt() || field.CanUint() || field.Kind() == reflect.Bool
		var stored *value
		switch {
		case depth == 0 && info.Type == errorType && !field.IsNil():
			stored = &value{Error: new(messageOf(field.Interface().(error)))}
		case depth == 0, isNumber && info.IsExported():
			stored = storeJSON(field)
		}
		if stored == nil {
			stored = storeFields(field, depth+1)
		}
		if stored != nil {
			fields[info.Name] = stored
		}
	}
	if len(fields) == 0 {
		return nil
	}
	return &value{Fields: fields}
}

// storeJSON returns nil unless JSON preserves v. A type with its own encoding, such as time.Time, is trusted to do so.
func storeJSON(v reflect.Value) *value {
	encoded, err := json.Marshal(v.Interface())
	decoded := reflect.New(v.Type())
	if err != nil || json.Unmarshal(encoded, decoded.Interface()) != nil {
		return nil
	}
	if _, isTrusted := decoded.Interface().(json.Unmarshaler); !isTrusted && !reflect.DeepEqual(decoded.Elem().Interface(), v.Interface()) {
		return nil
	}
	return &value{JSON: encoded}
}

// load sets v, which is zero, as far as its type still fits. inner has the errors that a field of the type error wraps.
func (s *value) load(v reflect.Value, inner []link) {
	switch {
	case s.JSON != nil:
		_ = json.Unmarshal(s.JSON, v.Addr().Interface())
	case s.Error != nil && v.Type() == errorType:
		v.Set(reflect.ValueOf(&errorDescription{Message: *s.Error, Links: inner}))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		s.load(v.Elem(), inner)
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if stored := s.Fields[v.Type().Field(i).Name]; stored != nil {
				stored.load(accessible(v.Field(i)), inner)
			}
		}
	}
}

// accessible returns an addressable field without the restrictions of an unexported one.
func accessible(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
