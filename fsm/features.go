package fsm

// JobFeaturesLevel is the level from which a shard supports attempt timeouts, unique and
// debounce keys, strict overlap, changes to executions that have not started, early
// retries and tasks that cancel or delete by filter. Commands that use them must not be
// proposed to a shard at a lower level, because its replicas may not know their fields.
const JobFeaturesLevel = 2

// hasJobFeatures reports whether the shard has reached JobFeaturesLevel.
func (a *apply) hasJobFeatures() bool { return a.meta.Level >= JobFeaturesLevel }
