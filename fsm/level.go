package fsm

// MaxLevel is the highest state machine level that this binary supports. A level is a
// version of Apply's behaviour, starting at 1. A shard's level is raised only when all
// its replicas support the new one.
//
// Level 2 adds the audit log and the features listed at [JobFeaturesLevel]. Levels 1 and
// 2 are released and never change. Level 3 is open: it takes every change of behaviour
// until the next release.
const MaxLevel = 3
