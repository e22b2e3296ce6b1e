// Package errorinfo attaches to a handler's error what the Go worker reports besides its text: a type, a location, and whether the work
// had begun. The SDK and the handlers of "carillon work" and "carillon relay" use it. It has no mutable state.
package errorinfo

import (
	"errors"
	"fmt"
	"go/token"
	"reflect"
	"strings"
)

// module is the path of this module, with a trailing slash.
var module = strings.TrimSuffix(reflect.TypeFor[described]().PkgPath(), "internal/api/errorinfo")

type described struct {
	error
	name, location string
}

func (e *described) Unwrap() error { return e.error }

// WithType gives err a type that is not a Go type, such as an exit status.
func WithType(err error, name string) error { return &described{error: err, name: name} }

// OfPanic gives err the type and the location of a panic. It must be called from a deferred function, while the stack still has the
// frames that panicked.
func OfPanic(err error, value any) error {
	name := "panic"
	if cause, ok := value.(error); ok {
		name = fmt.Sprintf("%T", cause)
	}
	return &described{err, name, panicLocation()}
}

// maxDepth ends the search in a chain of errors that has a cycle.
const maxDepth = 100

// Describe returns the type of the first error in err's chain that is more than a wrapper. Only a panic has a location, because other
// errors have no stack.
func Describe(err error) (name, location string) {
	for range maxDepth {
		if d, ok := err.(*described); ok {
			return d.name, d.location
		}
		cause := causeOf(err)
		if cause == nil || !isWrapper(err) {
			break
		}
		err = cause
	}
	return fmt.Sprintf("%T", err), ""
}

// causeOf returns the last error that err wraps, which by convention is the cause, or nil.
func causeOf(err error) error {
	if group, ok := err.(interface{ Unwrap() []error }); ok {
		if all := group.Unwrap(); len(all) > 0 {
			return all[len(all)-1]
		}
	}
	return errors.Unwrap(err)
}

// isWrapper reports whether err only adds text or one of the SDK's outcomes to its cause.
func isWrapper(err error) bool {
	t := reflect.TypeOf(err)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	pkg := t.PkgPath()
	return pkg == "fmt" || pkg == "errors" || isSDK(pkg) && !token.IsExported(t.Name())
}

func isSDK(pkg string) bool {
	rest, ok := strings.CutPrefix(pkg+"/", module)
	return ok && !strings.HasSuffix(pkg, "_test") && (strings.HasPrefix(rest, "client/") || strings.HasPrefix(rest, "internal/"))
}

type unstarted struct{ error }

func (e *unstarted) Unwrap() error { return e.error }

// Unstarted declares that the attempt has had no effect, so that even an at-most-once execution may be delivered again.
func Unstarted(err error) error { return &unstarted{err} }

// IsUnstarted reports whether err's chain has an error from Unstarted.
func IsUnstarted(err error) bool {
	_, ok := errors.AsType[*unstarted](err)
	return ok
}
