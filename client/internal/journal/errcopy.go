package journal

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
)

// This file describes the error of a durable step as JSON, so that a replay can answer errors.Is and errors.As as the first run did. An
// errorDescription is not safe for concurrent use.

const (
	maxLinks        = 16
	maxMessageBytes = 4096
	maxLinkBytes    = 8 << 10
)

// standard has the targets that errors of the standard library match through their Is methods.
var standard = []error{
	context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, errors.ErrUnsupported,
}

// errorDescription is an error with the tree of errors that it wraps. It implements error, Is and As.
type errorDescription struct {
	Message string `json:"message"`
	Links   []link `json:"links,omitempty"`
}

// link is one error of the tree. Without a value, it is only a target of errors.Is.
type link struct {
	Type    string `json:"type"`
	Message string `json:"message"`
	Value   *value `json:"value,omitempty"`
}

// describeError returns the description of an error.
func describeError(err error) *errorDescription {
	d := &errorDescription{Message: messageOf(err)}
	for tree := []error{err}; len(tree) > 0 && len(d.Links) < maxLinks; tree = tree[1:] {
		if tree[0] == nil {
			continue
		}
		d.Links = append(d.Links, describeLink(tree[0]))
		switch e := tree[0].(type) {
		case interface{ Unwrap() error }:
			tree = slices.Insert(tree, 1, e.Unwrap())
		case interface{ Unwrap() []error }:
			tree = slices.Insert(tree, 1, e.Unwrap()...)
		}
	}
	for _, target := range standard {
		if !d.Is(target) && errors.Is(err, target) {
			d.AddTarget(target)
		}
	}
	return d
}

func describeLink(err error) link {
	l := link{Type: typeName(reflect.TypeOf(err)), Message: messageOf(err), Value: &value{}}
	if stored := storeError(err); stored != nil {
		if encoded, _ := json.Marshal(stored); len(encoded) <= maxLinkBytes {
			l.Value = stored
		}
	}
	return l
}

// AddTarget makes Is report true for target.
func (d *errorDescription) AddTarget(target error) {
	d.Links = append(d.Links, link{Type: typeName(reflect.TypeOf(target)), Message: messageOf(target)})
}

// AddType makes As succeed for a concrete type, with its zero value.
func (d *errorDescription) AddType(t reflect.Type) {
	d.Links = append(d.Links, link{Type: typeName(t), Value: &value{}})
}

func (d *errorDescription) Error() string { return d.Message }

// Is reports whether the tree has an error with the type and the message of target.
func (d *errorDescription) Is(target error) bool {
	name := typeName(reflect.TypeOf(target))
	return slices.ContainsFunc(d.Links, func(l link) bool { return l.Type == name && l.Message == messageOf(target) })
}

// As sets target to a copy of the first error of its type. It cannot find a type that implements an interface.
func (d *errorDescription) As(target any) bool {
	v := reflect.ValueOf(target).Elem()
	name := typeName(v.Type())
	for i, l := range d.Links {
		if l.Type == name && l.Value != nil {
			v.SetZero()
			l.Value.load(v, slices.Clone(d.Links[i+1:]))
			return true
		}
	}
	return false
}

func typeName(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		return "*" + typeName(t.Elem())
	}
	return t.PkgPath() + "." + t.Name()
}

// messageOf returns text that JSON preserves.
func messageOf(err error) (message string) {
	defer func() {
		if recover() != nil { // as for a nil pointer
			message = reflect.TypeOf(err).String()
		}
	}()
	message = err.Error()
	return strings.ToValidUTF8(message[:min(len(message), maxMessageBytes)], "\uFFFD")
}
