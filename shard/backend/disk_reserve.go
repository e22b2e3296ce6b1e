package backend

import (
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
)

// DiskReserveReason returns the text with which Admitter.TakeQuota rejects new work because the named node is short of disk space.
// Unlike an exhausted quota, it reaches the caller with a retry hint.
func DiskReserveReason(node string) string {
	return diskReservePrefix + "node " + node + " is below its disk reserve, so new work is rejected until space is freed"
}

// IsDiskReserve reports whether r is the rejection for a DiskReserveReason.
func IsDiskReserve(r *result.Refusal) bool {
	return r.Code == result.ResourceExhausted && strings.HasPrefix(r.Message, diskReservePrefix)
}

const (
	// diskReservePrefix tells a lack of disk space from an exhausted quota. Both reach the state machine as the text in a command's
	// over_quota field, which every release honours, and come back as the message of its rejection.
	diskReservePrefix = "a disk is nearly full: "
	// DiskReserveRetryAfter is the retry hint for such a rejection.
	DiskReserveRetryAfter = 10 * time.Second
)
