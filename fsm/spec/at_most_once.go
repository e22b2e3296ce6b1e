package spec

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// singleAttempt is the retry policy of every at-most-once execution. It is shared and must not be modified.
var singleAttempt = &storagev1.RetryPolicy{MaxAttempts: 1}

// UsesAtMostOnce reports whether t, which may be nil, or one of its steps must start at most once.
func UsesAtMostOnce(t *storagev1.Template) bool {
	return t.GetAtMostOnce() || slices.ContainsFunc(t.GetSteps(), (*storagev1.Step).GetAtMostOnce)
}

// AtMostOnceError returns the error of an at-most-once execution whose attempt has ended in a way that is otherwise followed by another.
// It is stored in rows and must not change.
func AtMostOnceError(cause string) string {
	return cause + "; the job starts at most once, so it is not delivered again"
}

// OnlyAttemptError is the error of an execution whose only attempt was released after it had started. It is stored in rows and must not
// change.
const OnlyAttemptError = "released unfinished by its worker, as at a shutdown; the job has only one attempt, so it is not delivered again"
