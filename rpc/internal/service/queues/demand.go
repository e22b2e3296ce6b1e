package queues

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *Service) GetQueueDemand(context.Context, *carillonv1.GetQueueDemandRequest) (*carillonv1.GetQueueDemandResponse, error) {
	return nil, connect.NewError(connect.CodeUnimplemented, errors.New("this server does not count demand"))
}
