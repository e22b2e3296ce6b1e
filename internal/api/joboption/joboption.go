// Package joboption declares the options of a job that its executions take over, which are the fields of the stored Template.
//
// The state machine takes each option's level and inheritance from here. The API takes its level and range, and so generates the option's
// row in docs/reference/limits.md. The Go outbox checks the same range. The declarations must not be modified at run time.
package joboption

import "time"

// Option is the declaration of a job option.
type Option struct {
	// Name is that of the field in JobSpec, JobPatch and Template, except that a stored duration ends in _ms.
	Name string
	// Level is the state machine level from which a job can have the option. It never changes once it is released, and neither does Steps.
	Level uint32
	Steps Inheritance
	// Duration or Number is the range that the API accepts, if the option has one.
	Duration Range[time.Duration]
	Number   Range[uint32]
	// Unset says what applies to a job without an option that has a range, and Note adds to the range. Both are for the limits page.
	Unset, Note string
}

// Range includes both of its ends.
type Range[T time.Duration | uint32] struct{ Min, Max T }

// IsSet reports whether the range was declared.
func (r Range[T]) IsSet() bool { return r.Max != 0 }

// Inheritance says whether the steps of a workflow run get an option of the run.
type Inheritance int

const (
	// NotInherited options apply to the run as a whole.
	NotInherited Inheritance = iota + 1
	// Inherited options apply to each step that does not set its own.
	Inherited
	// InheritedWithPayload options apply to the steps that have the job's payload.
	InheritedWithPayload
)

const (
	day  = 24 * time.Hour
	year = 365*day + 6*time.Hour
)

// MaxPriority is the highest priority.
const MaxPriority = 9

// All has the options below, in their order.
var All []*Option

func declare(o Option) *Option {
	All = append(All, &o)
	return &o
}

func between(least, most time.Duration) Range[time.Duration] {
	return Range[time.Duration]{least, most}
}

// The options. job.proto describes them.
var (
	Queue       = declare(Option{Name: "queue", Level: 1, Steps: Inherited})
	Priority    = declare(Option{Name: "priority", Level: 1, Steps: Inherited, Number: Range[uint32]{0, MaxPriority}, Unset: "5"})
	FairnessKey = declare(Option{Name: "fairness_key", Level: 1, Steps: Inherited})
	Payload     = declare(Option{Name: "payload", Level: 1, Steps: InheritedWithPayload})
	ContentType = declare(Option{Name: "content_type", Level: 1, Steps: InheritedWithPayload})
	PayloadRef  = declare(Option{Name: "payload_ref", Level: 1, Steps: InheritedWithPayload})
	Headers     = declare(Option{Name: "headers", Level: 1, Steps: Inherited})
	Retry       = declare(Option{Name: "retry", Level: 1, Steps: Inherited})
	Lease       = declare(Option{Name: "lease", Level: 1, Steps: Inherited, Duration: between(time.Second, day), Unset: "30 s"})

	StartDeadline = declare(Option{
		Name: "start_deadline", Level: 1, Steps: NotInherited, Duration: between(time.Millisecond, year), Unset: "never",
	})
	AttemptTimeout = declare(Option{
		Name: "attempt_timeout", Level: 2, Steps: Inherited, Duration: between(time.Second, 30*day), Unset: "the queue's, or no limit",
	})
	Retention = declare(Option{
		Name: "retention", Level: 1, Steps: Inherited, Duration: between(time.Minute, year),
		Unset: "the queue's, else the tenant's, else 3 days", Note: "a one-shot job is kept for at least 1 h",
	})
	RunTimeout = declare(Option{
		Name: "run_timeout", Level: 4, Steps: NotInherited, Duration: between(time.Second, year), Unset: "no limit", Note: "only for a workflow",
	})
	CleanupTimeout = declare(Option{
		Name: "cleanup_timeout", Level: 5, Steps: Inherited, Duration: between(time.Second, 30*day), Unset: "no cleanup",
	})

	Steps      = declare(Option{Name: "steps", Level: 3, Steps: NotInherited})
	AtMostOnce = declare(Option{Name: "at_most_once", Level: 5, Steps: Inherited})

	// These are set when a job is created, and have no field of the same name in the API.
	Sequence     = declare(Option{Name: "sequence", Level: 3, Steps: NotInherited})
	SafeDefaults = declare(Option{Name: "safe_defaults", Level: 6, Steps: Inherited})
	Debounced    = declare(Option{Name: "debounced", Level: 6, Steps: NotInherited})
)
