package transport

import (
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// mountOthers mounts health and reflection.
func (s *Server) mountOthers(services []string) {
	limit := withMaxBytes(limits.MaxOtherBytes)
	s.others.Handle(grpchealth.NewHandler(healthChecker{ready: s.cfg.Ready, services: services}, limit))
	reflector := grpcreflect.NewStaticReflector(append(services, grpchealth.HealthV1ServiceName)...)
	s.others.Handle(grpcreflect.NewHandlerV1(reflector, limit))
	s.others.Handle(grpcreflect.NewHandlerV1Alpha(reflector, limit))
}

// healthChecker reports the health of the node as a whole: either all services are ready or none is.
type healthChecker struct {
	ready    func() error
	services []string
}

func (h healthChecker) Check(_ context.Context, req *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if req.Service != "" && !slices.Contains(h.services, req.Service) {
		return nil, connect.NewError(connect.CodeNotFound, fmt.Errorf("unknown service %q", req.Service))
	}
	if h.ready() != nil {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}
