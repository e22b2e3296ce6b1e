package statename

import (
	"fmt"
	"strings"
)

// MaxBlockedCount is where the server stops counting the jobs that an execution blocks.
const MaxBlockedCount = 10_000

// BlockedJobs describes a blocked_count and its blocked_job_ids, as in "5 jobs: a, b, ...". It returns "" for none.
func BlockedJobs(count uint64, ids []string) string {
	text := fmt.Sprint(count, " jobs")
	switch {
	case count == 0:
		return ""
	case count == 1:
		text = "1 job"
	case count >= MaxBlockedCount:
		text = "at least " + text
	}
	if len(ids) == 0 {
		return text
	}
	if text += ": " + strings.Join(ids, ", "); uint64(len(ids)) < count {
		text += ", ..."
	}
	return text
}
