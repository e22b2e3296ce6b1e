package rpc

// activityMethods lists ListWorkers and ListUpcomingRuns.
func (s *server) activityMethods() []*method { return nil }
