package sim

// Kind identifies a counter in a Report.
type Kind int

const (
	// Requests and their results.
	Created Kind = iota
	Updated
	Deleted
	Triggered
	Put
	Backfilled
	Frozen
	Limited
	Cancelled
	Leased
	Completed
	StaleRefused
	LeaseLost
	Acknowledged
	Retried
	Elected
	// Injected faults.
	Dropped
	Duplicated
	Delayed
	Cut
	CutOneWay
	CrashedBeforeSync
	CrashedAfterSync
	CommitLost
	DiskFailed
	DiskFull
	DiskSlow
	DiskWiped
	NodeLost
	Paused
	LeaderStoodStill
	ClockStepped
	PlaneAway
	PlaneCut
	AnswerLost
	LapsedEarly
	LapsedLate
	EventLate
	EventRepeated
	ToldLate
	ControllerChanged
	Drained
	// The cluster's reactions.
	ShardMoved
	ReplicaWantedAgain
	ReplicaMade
	ReplicaRemoved
	ConfChanged
	SnapshotSent
	SnapshotInstalled
	LogTruncated
	LeaderTransferred
	ReadAtFollower
	Verified
	Expanded
	ExpansionStale
	PassedOver
	ZonesRaised
	DispatcherRebuilt
	PollLeft
	Hinted
	ClaimedAgain
	PermitsAsked
	PermitsUsed
	// Kinds is the length of Report.Counts. Its value is part of the released API, so newer kinds are numbered from it.
	Kinds
)

// These kinds are not in Report.Counts. Use Report.Count, which accepts any kind.
const (
	DiskRolledBack Kind = Kinds + iota
	CommandForwarded
	ReleaseForwarded
	ClaimInDoubt
	LevelRaised
	CompletionDelayed
	LeasedAtCreate
	FiredAhead
	UniqueKeyHeld
	Debounced
	TimedOut
	BulkCancelled
	BulkDeleted
	Requeued
	Restored
	RowsRepaired
	CountersRepaired
	PathChanged
	SplitFinished
	SplitCancelled
	ChildSplit
	CopyRejected
	ChildrenDerived
	SealMissed
	AppliedOutsideLoop
	Exchanged
	EntryArchived
	HoldDropped
	SwitchedOver
	SwitchoverReversed
	RegionsCut
	ParentKept
	FollowerStarted
	RequeuedInPosition
	RequeuedAtTail
	SequenceCrossedSplit
	RunSucceeded
	RunCancelled
	RunCrossedSplit
	RunCrossedElection
	ParallelismReached
	ItemRetried
	ItemKept
	BacklogBypassed
	waitedForUpgrade
	waitedAtHome
	timerPicked
	timerPickedUnderLimit
	spillPostponed
	keptFromMissing
	dueSetFull
	backlogTakenOver
	backlogSplit
	backlogUpgraded
	crashedInRaise
	durableJobSucceeded
	signalledEarly
	waitTimedOut
	waitsFinishedTogether
	functionFailed
	detailsRecorded
	cleanedUp
	childRejoined
	childOutlivedParent
	childrenGathered
	suspensionCrossedSplit
	suspensionCrossedElection
	extraRunWaited
	prefetched
	allKinds
)

// Count returns how often something happened in a run.
func (r *Report) Count(k Kind) int { return *r.counter(k) }

func (r *Report) counter(k Kind) *int {
	if k < Kinds {
		return &r.Counts[k]
	}
	return &r.laterCounts[k-Kinds]
}

// String returns the kind's name as it appears in reports.
func (k Kind) String() string {
	return [allKinds]string{
		"jobs created", "jobs updated", "jobs deleted", "jobs triggered", "jobs put", "backfills started", "pauses put and ended", "limits changed", "executions cancelled", "leases", "completions",
		"stale words refused", "leases lost", "acknowledgements", "retries", "elections",
		"frames dropped", "frames repeated", "frames delayed", "cuts", "cuts of one direction", "crashes before a sync",
		"crashes after a sync", "commits lost", "disks failed", "disks full", "disks slow", "disks wiped", "nodes lost", "pauses",
		"standstills of leaders", "clock steps", "control plane away", "control plane cut off", "answers lost", "leases lapsed early", "leases lapsed late", "events late",
		"events repeated", "shards told late", "controllers changed", "drains",
		"shards moved", "replicas wanted again", "replicas made", "replicas removed", "configurations changed", "snapshots sent", "snapshots installed",
		"logs truncated", "leaders transferred", "reads at followers", "looks at rows",
		"expansions", "expansions out of date", "missed instants passed over", "shards brought to newer zone data",
		"dispatchers thrown away", "polls left by their callers", "hints followed", "claims that had their leases already",
		"askings for permits", "starts under limits", "disks rolled back",
		"commands forwarded", "releases forwarded", "claims with an ambiguous outcome",
		"levels raised in shards with jobs", "completions delayed", "jobs leased in the entry that created them",
		"advances that fired timers by key",
		"creates that found their unique key held", "jobs debounced",
		"attempts timed out", "executions cancelled in bulk", "jobs deleted in bulk", "dead letters requeued", "clusters restored",
		"repairs of rows", "repairs of counters", "paths changed",
		"splits finished", "splits cancelled", "children split again", "copies that failed verification", "seals without a verified copy",
		"parents removed before their children started", "batches applied outside the loop",
		"exchanges", "entries archived", "holds dropped",
		"switchovers", "switchovers reversed", "partitions between the regions", "parents kept by standbys",
		"blocked jobs started", "requeues that kept their position", "requeues at the end of a sequence", "jobs blocked across a split",
		"workflow runs succeeded", "workflow runs cancelled", "runs finished after a split", "runs finished under another leader",
		"fan-outs at their parallelism", "items retried by a requeue", "successful items kept by a requeue",
		"leasing advances of older releases", "waits for a newer worker", "claims that waited at another node",
		"timers leased by a pick", "timers leased under a limit", "postponed spills", "jobs that the stopped clock kept from being missed",
		"spills from a full due set", "takeovers during a postponed spill", "splits during a postponed spill", "levels raised with a backlog",
		"crashes during the raise of old data",
		"durable jobs succeeded", "signals before the first attempt", "waits timed out", "sleeps and waits finished together",
		"functions that failed permanently", "failures recorded with details", "cleanups after a cancellation",
		"failures of children undone by a requeue",
		"children that outlived their parents", "parents resumed by their children",
		"suspensions across a split", "suspensions across an election", "requeued or backfilled runs that waited for their job",
		"leases prefetched",
	}[k]
}
