package journal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// tiesPerOrder is more than the number of errors that fit into a journal.
const tiesPerOrder = 4096

// clientPath is the import path of package client.
var clientPath = path.Dir(path.Dir(reflect.TypeFor[details]().PkgPath()))

// details is JournalFailure.details. All SDKs share Order, whose fraction places the error between two orders of the journal.
type details struct {
	Order          float64           `json:"order"`
	Go             *errorDescription `json:"go,omitempty"`
	IsCancellation bool              `json:"cancellation,omitempty"`
}

// stepError is what a step without a policy returns instead of its function's error. It answers errors.Is and errors.As from a
// description, in the first run too, so that the handler cannot act on anything that a replay would lack.
type stepError struct {
	name string
	// The error comes after the outcome with this order, and tie orders those that share one, from 1.
	order, tie uint32
	failure    *carillonv1.JournalFailure
	// isCancellation is set if the handler has cancelled the step, which may then have a policy.
	isCancellation bool
	// isGuess is set if the function was not called; see guesses.go.
	isGuess bool
	// wasRead is set once the handler has read the message of a guess.
	wasRead atomic.Bool
	audience

	// mu guards the rest, and may be locked under the attempt's mutex.
	mu          sync.Mutex
	description *errorDescription
	// original is nil in a replay. It is revealed once the handler has returned.
	original               error
	isRecorded, isRevealed bool
	// refusal is why the error cannot be recorded, if so.
	refusal error
}

func (e *stepError) Error() string {
	if e.isGuess {
		if pc, _, _, _ := runtime.Caller(1); !isLibrary(runtime.FuncForPC(pc).Name()) {
			e.wasRead.Store(true)
		}
	}
	return e.description.Message
}

// isLibrary reports whether the named function only wraps, prints or reports an error, and does not choose the handler's branch.
func isLibrary(function string) bool {
	prefixes := []string{"fmt.", "errors.", "log/slog.", clientPath + ".", clientPath + "/durable.", clientPath + "/internal/"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(function, prefix) })
}

func (e *stepError) Unwrap() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isRevealed {
		return nil
	}
	return e.original
}

// Is adds what only the original's Is methods know to the description, until that is recorded.
func (e *stepError) Is(target error) bool {
	if _, ok := target.(*stepError); ok {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.description.Is(target) {
		return true
	}
	isGuessed := e.isGuess && !slices.Contains([]error{ErrSuspended, ErrCancelled, context.Canceled}, target)
	if e.isRecorded || e.isRevealed || !isGuessed && !errors.Is(e.original, target) {
		return false
	}
	e.description.AddTarget(target)
	return true
}

func (e *stepError) As(target any) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if recorded, ok := target.(**RecordedError); ok {
		if e.isRecorded {
			*recorded = &RecordedError{Message: e.description.Message, Step: e.name}
		}
		return e.isRecorded
	}
	t := reflect.TypeOf(target).Elem()
	switch {
	case e.isRevealed && e.original != nil:
		return false
	case e.description.As(target):
		return true
	case e.isRecorded, e.isRevealed:
		return false
	case e.isGuess && t.Kind() == reflect.Interface: // it cannot be satisfied, but shows that the handler tests the error
		e.description.AddType(t)
		return false
	case e.isGuess && !isOwnType(t):
		e.description.AddType(t)
		return e.description.As(target)
	case errors.As(e.original, target):
		e.refusal = fmt.Errorf("the handler has found a %v in the error of durable step %q, which a replay cannot do; "+
			"test for it in the step's function, and return a result or an error of a concrete type", t, e.name)
		return true
	}
	return false
}

// isOwnType reports whether t is an error of package durable, which no function returns.
func isOwnType(t reflect.Type) bool {
	return t.Kind() == reflect.Pointer && t.Elem().PkgPath() == clientPath+"/durable"
}

// seal fixes the description, and returns the item that records it.
func (e *stepError) seal() (*carillonv1.RecordJournalItem, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.refusal != nil {
		return nil, e.refusal
	}
	order := float64(e.order) + float64(e.tie)/tiesPerOrder
	encoded, err := json.Marshal(details{Order: order, Go: e.description, IsCancellation: e.isCancellation})
	e.isRecorded, e.failure.Details = true, encoded
	return &carillonv1.RecordJournalItem{Name: e.name, HadRoom: true, Entry: &carillonv1.RecordJournalItem_Failure{Failure: e.failure}}, err
}

func (e *stepError) reveal() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.isRevealed = true
}

// wasTested reports whether the handler has asked what kind of error a guess is.
func (e *stepError) wasTested() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.description.Links) > 0 || e.wasRead.Load()
}

// recordedError returns the error in the entry of a step without a policy, or nil. Its description is nil if another SDK recorded it.
func recordedError(entry *carillonv1.JournalEntry) *stepError {
	isFailedRun := entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_RUN && entry.State == carillonv1.JournalState_JOURNAL_STATE_FAILED
	var d details
	if !isFailedRun || json.Unmarshal(entry.GetResult(), &d) != nil {
		return nil
	}
	order := uint32(d.Order)
	tie := uint32((d.Order - float64(order)) * tiesPerOrder)
	return &stepError{name: entry.Name, order: order, tie: tie, description: d.Go, isCancellation: d.IsCancellation, isRecorded: true}
}
