package fsm

import "fmt"

// CheckSlots reports the jobs in a shard that shardOf assigns to another shard. Requests
// cannot reach such a job, although it still fires. Like [Check], it ignores I/O errors.
func CheckSlots(r Reader, shard uint32, shardOf func(tenant, jobID string) uint32, report func(Violation)) {
	scanKind(r, KindJob, func(key, _ []byte) bool {
		tenant, jobID, ok := parseJobKey(key, KindJob)
		if !ok {
			return true // Check reports it
		}
		if owner := shardOf(tenant, jobID); owner != shard {
			report(Violation{Rule: RuleSlot, Key: JobKey(tenant, jobID), Detail: fmt.Sprintf(
				"job %q of tenant %q is in slot %d, which belongs to shard %d", jobID, tenant, Slot(tenant, jobID), owner)})
		}
		return true
	})
}
