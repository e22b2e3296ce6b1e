package rpc

import (
	"context"
	"errors"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func listItems(context.Context, *carillonv1.ListItemsRequest) (*carillonv1.ListItemsResponse, error) {
	return nil, errors.ErrUnsupported
}
