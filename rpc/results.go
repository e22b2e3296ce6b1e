package rpc

// resultService implements the calls of ActivityService that read the shards' event logs: WaitJob and ListFailures.
type resultService struct {
	shards shardReader
	clock  timeSource
}

func newResultService(shards shardReader, clock timeSource, _ <-chan struct{}) *resultService {
	return &resultService{shards: shards, clock: clock}
}

// resultMethods lists the methods of resultService.
func (s *server) resultMethods() []*method { return nil }
