// Package fsm is the replicated state machine of one shard. It holds all rules about
// jobs, executions and leases: [Machine.Apply] takes the shard's rows and the next
// committed log entry and decides what changes. The timing wheel, the dispatcher and
// the caches only propose commands, and can be rebuilt from the rows.
//
// # The life of a job
//
// A one-shot job has one execution, and that has one row, which moves to another key at each
// step. The packages in parentheses are under fsm or fsm/internal.
//
//  1. CreateJobs writes the job's row, and the execution as a timer at its due time (jobs).
//     [result.Effects] reports the timer to the leader's timing wheel.
//  2. At that time the leader proposes Advance, which pops the due timers (txn). The execution
//     is held if its job is paused, and otherwise becomes ready in its queue (executions).
//  3. Claim checks the limits (permits) and leases the execution under the next fencing number.
//     From level 4, a Claim can also pick the due timer, which skips the ready row.
//  4. Heartbeats extend the lease, and Completions ends it (executions). A success moves the
//     execution to the history. A failure makes it a timer again, for a retry from step 2, or a
//     dead letter after the last attempt. If the worker disappears, the lease's timer ends it.
//  5. Housekeep removes the history and the job when their retention ends (admin).
//
// A recurring job has a timer of its own instead. Each time it fires, the job gets a new execution,
// which continues at step 2, or a verdict, and its timer moves to the next occurrence (recurring).
// The transitions of one entry are appended to the event log as one record (events). The leader derives the figures
// per task from those records, and stores them with PutFigures (admin).
//
// # Sequences and workflows
//
// At step 2, a job that is behind another in its sequence is held as blocked (runs), and the
// execution of a job with steps is held as a running workflow run (runs). The end of a job or a step
// only requests a wake. Wakes run after the entry's commands, or from a timer if the entry is full,
// and admit the next job or create the executions of the next steps (workflows).
//
// # Durable steps
//
// JournalWrites and Signal add entries to an execution's journal (durable, journals). A handler that
// has to wait completes its attempt as a snooze that names the entries. A signal or the end of a child
// ends that snooze early.
//
// # Splits
//
// After BeginSplit, each replica divides the shard's rows between two new shards with a [partition.SplitCopy]
// (partition), while the shard keeps running. SealSplit then freezes the rows, and later commands are
// refused as [result.Sealed]. Until then, CancelSplit abandons the split (admin).
//
// # Parts
//
// This package connects the parts (open.go) and passes commands to them (machine.go). The parts that only Apply needs are under
// fsm/internal, and callers import the others directly. Imports run down this list:
//
//	readers     query
//	commands    admin undelete quarantine bulk deadletters durable jobs recurring workflows executions
//	state       tasks events jobstore journals runs permits txn
//	checks      partition check
//	rules       settings search filters spec series result
//	format      rows keys jsonscan bound
//
// Only commands and state change a running shard. The fields of a job are declared in spec/fields.go.
//
// # Determinism
//
// Every replica must compute the same rows from the same log. The package therefore
// reads no clock (time is the entry's stamp), uses no randomness, starts no
// goroutines, logs nothing and knows nothing of Pebble, raft or Connect. A rejected
// command is a [result.Refusal] value, identical on every replica. A panic means a corrupt
// row, an unsupported level or a bug. Any change to what Apply accepts or writes,
// including stored text, needs a new level; see [bound.MaxLevel].
//
// # Callers
//
// Package node/replica calls Apply, one entry at a time per shard. Packages rpc and
// node use the read functions, such as [query.GetJob], which work on any
// consistent [rows.Reader] from any goroutine.
//
// # Terms
//
//   - An occurrence is one scheduled (nominal) time of a job. It gets either one
//     execution or a verdict that records why it was skipped.
//   - A job's watermark is the time up to which all its occurrences are decided.
//   - A horizon lists a cron job's next occurrences. The leader's expander computes
//     it, because this package never evaluates cron patterns.
//   - A template is the part of a job that is copied to its executions: queue,
//     payload, retry policy and so on. A large payload is stored in a separate blob
//     row.
//   - An incarnation distinguishes jobs that had the same id at different times.
//   - An execution is live from when it fires until it ends. A held execution is
//     set aside by a pause, behind another execution or while its steps run. A parked job is a
//     recurring job stopped by the pause of its queue, its tenant or a rule.
//   - An extra run is a requeued or backfilled execution of a job that allows only
//     one active execution.
//   - A stream is the ready executions with the same queue, priority, tenant and
//     fairness key, in order of scheduled time.
//   - A hint is the key of an execution's row, looked up by the leader and checked by
//     Apply.
//   - A task is a bulk operation that advances in steps of bounded size.
//
// The package is not stable: any release may change it.
package fsm
