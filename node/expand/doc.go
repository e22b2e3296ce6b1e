// Package expand computes the upcoming fire times of cron jobs on a shard's leader. Each cron job stores a short list of
// precomputed times, called its horizon, so that the state machine never has to evaluate a cron expression or consult time
// zone data. An expansion is a proposal that extends or replaces a job's horizon.
//
// The package is not a source of truth: the state machine accepts an expansion only if it matches the job's current state.
// The queue of jobs to expand is kept in memory and starts empty on a new leader. That is safe because the state machine
// requests an expansion every few seconds for a job whose horizon is exhausted, and at each firing for one whose horizon
// is nearly exhausted.
//
// Queue, Evaluator and Zones are the deterministic core. They take the time as an argument, start no goroutines and use no
// locks. Expander runs one Queue and one Zones for each shard that its node leads. The node notifies it of leadership
// changes and of the effects of applied entries. Package integration/sim drives the core with a simulated clock.
//
// When a horizon was computed with a different version of the time zone data, handover.go joins the old and new times so
// that each occurrence runs once, and pairing.go determines which of them are the same occurrence.
//
// # Goroutines and locks
//
// Expander.Run is the only goroutine. It reads rows, evaluates schedules and proposes commands. Takeover, StepDown,
// Applied and proposal callbacks are called on the replica loop's goroutine; they only update memory and wake Run, and
// never block. The only lock is Expander.mu, which is never held while reading rows, evaluating or proposing.
//
// The package is not stable: any release may change it.
package expand
