package rpc

import "log/slog"

// backlogService implements BacklogService: it retries an execution early, and cancels executions or deletes jobs by filter.
type backlogService struct {
	shards shardClient
	tasks  TaskRunner
	clock  timeSource
	log    *slog.Logger
}

// backlogMethods lists the methods of BacklogService.
func (s *server) backlogMethods() []*method { return nil }
