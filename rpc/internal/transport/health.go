package transport

import (
	"context"
	"fmt"
	"io"
	"slices"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"connectrpc.com/grpcreflect/v2"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const healthService = "grpc.health.v1.Health"

// mountOthers mounts health and reflection.
func (s *Server) mountOthers(services []string) {
	limit := connecthttp.WithReadMaxBytes(limits.MaxOtherBytes)
	health := connect.NewServer()
	check := connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: healthv1.Health_Check_FullMethodName}
	watch := connect.Spec{StreamType: connect.StreamTypeServer, Procedure: healthv1.Health_Watch_FullMethodName}
	checker := healthChecker{ready: s.cfg.Ready, services: services}
	health.Register(connect.Method{Spec: check, Handler: checker.serve}, connect.Method{Spec: watch, Handler: checker.serve})
	connecthttp.Mount(s.others, health, limit, connecthttp.WithCodecs(connectproto.NewBinaryCodec(), healthJSON{connectproto.NewJSONCodec()}))

	reflection, names := connect.NewServer(), append(slices.Clone(services), healthService)
	grpcreflect.Register(reflection, grpcreflect.WithNamer(grpcreflect.NamerFunc(func() []string { return names })))
	connecthttp.Mount(s.others, reflection, limit)
}

// healthChecker reports the health of the node as a whole: either all services are ready or none is.
type healthChecker struct {
	ready    func() error
	services []string
}

func (h healthChecker) serve(_ context.Context, spec connect.Spec, stream connect.ServerStream) error {
	var req healthv1.HealthCheckRequest
	if err := stream.Receive(&req); err != nil {
		return err
	}
	if spec.StreamType != connect.StreamTypeUnary {
		return connect.NewError(connect.CodeUnimplemented, "watching health state is not supported")
	}
	if req.Service != "" && !slices.Contains(h.services, req.Service) {
		return connect.Errorf(connect.CodeNotFound, "unknown service %q", req.Service)
	}
	status := healthv1.HealthCheckResponse_SERVING
	if h.ready() != nil {
		status = healthv1.HealthCheckResponse_NOT_SERVING
	}
	return stream.Send(&healthv1.HealthCheckResponse{Status: status})
}

// healthJSON spells a status as Connect's health service does, such as SERVING_STATUS_SERVING. Load balancers may match that text.
type healthJSON struct{ *connectproto.JSONCodec }

func (healthJSON) MarshalWrite(_ context.Context, dst io.Writer, message any) error {
	_, err := fmt.Fprintf(dst, `{"status":"SERVING_STATUS_%s"}`, message.(*healthv1.HealthCheckResponse).Status)
	return err
}
