package fsm

// MaxLevel is the highest state machine level that this binary supports. A level is a
// version of Apply's behaviour, starting at 1. A shard's level is raised only when all
// its replicas support the new one.
//
// Level 2 adds the audit log and the features listed at [JobFeaturesLevel]. Levels 1 and
// 2 are released and never change. Level 3 is open: it takes every change of behaviour
// until the next release.
const MaxLevel = 3

// recoveryLevel is the level from which:
//
//   - a release from quarantine leaves retries that are not due yet pending;
//   - tasks that remove work run in quarantine;
//   - a requeue respects and takes its job's unique key;
//   - a deleted job's payloads are removed at once, and all its leases are stopped.
const recoveryLevel = 3
