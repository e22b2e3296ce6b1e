package check

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// recurringEntry checks only the form of an entry in the index of recurring jobs. Readers ignore one without a job.
func (c *checker) recurringEntry(key, _ []byte) {
	if _, ok := keys.JobIn(key); !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}

// requireIndexed checks that lists can find a recurring job.
func (c *checker) requireIndexed(key []byte, j *storagev1.Job) {
	if c.meta.RecurringIndexed && j.State != storagev1.JobState_JOB_STATE_DELETED && !c.has(keys.Recurring(key)) {
		c.fail(RuleJob, key, "the job is missing from the index of recurring jobs")
	}
}

func (d deriver) recurringIndexFix(key, value []byte) Fix {
	entry := keys.Recurring(key)
	if key[0] != keys.KindJob || !d.meta.RecurringIndexed || !rows.BelongsInRecurringIndex(value) || d.has(entry) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_RECURRING_INDEX, func(w FixTarget) { w.Set(entry, []byte{}) }}
}
