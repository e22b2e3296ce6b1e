// Package undeletes implements UndeleteService.
package undeletes

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/backend"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Shards propose.Client
	Clock  backend.Clock
}

func (s *Service) UndeleteJobs(context.Context, *carillonv1.UndeleteJobsRequest) (*carillonv1.UndeleteJobsResponse, error) {
	return nil, connect.NewError(connect.CodeUnimplemented, errors.New("this server cannot undelete jobs"))
}
