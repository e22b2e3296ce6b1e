package sim

import "testing"

var journalKinds = []Kind{
	durableJobSucceeded, signalledEarly, waitTimedOut, waitsFinishedTogether, functionFailed, childrenGathered, suspensionCrossedSplit,
	suspensionCrossedElection, cleanedUp, childRejoined, childOutlivedParent, detailsRecorded,
}

func TestDurableStepsSurviveFaults(t *testing.T) {
	runUntilReached(t, journalKinds, func(cfg *Config) { cfg.journals = true })
}
