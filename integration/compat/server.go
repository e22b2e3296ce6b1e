package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// waitLimit bounds every wait for a server. It is generous because only a failure reaches it.
const waitLimit = 3 * time.Minute

// object is a decoded JSON object.
type object = map[string]any

// A server is a carillon process on a loopback port, as a client built for the release sees it: responses are decoded with the
// released schema, so fields that were added later are dropped.
//
// The first failure is kept in err and turns all later calls into no-ops, so a script checks once, at its end.
type server struct {
	ctx    context.Context
	schema *protoregistry.Files
	node   *launch.Server
	token  string // the bearer token, if any
	err    error
}

// serve runs the binary on a data directory with a virtual clock, calls script, and ends the process with a signal. The cluster
// must pass verification before and after the script.
func (f *fixture) serve(ctx context.Context, dir, clock string, signal os.Signal, script func(*server), flags ...string) error {
	node := &launch.Server{Binary: f.binary, Dir: dir, Addr: launch.AnyPort, Args: append([]string{"--virtual-clock", clock}, flags...)}
	if err := node.Start(); err != nil {
		return err
	}
	defer func() { _ = node.Kill() }() // in case script ends the test
	s := &server{ctx: ctx, schema: f.schema, token: f.Token, node: node}
	s.err = awaitReady(ctx, node)
	verify(s)
	script(s)
	verify(s)
	// A killed server leaves its address behind. Whoever opens the directory next must not call that port.
	return errors.Join(s.stop(signal), os.RemoveAll(node.AddressFile()))
}

func awaitReady(ctx context.Context, node *launch.Server) error {
	return node.AwaitReady(ctx, waitLimit, http.DefaultClient, "http")
}

func releasedSchema(image string) (*protoregistry.Files, error) {
	compressed, err := os.ReadFile(image)
	if err != nil {
		return nil, err
	}
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", image, err)
	}
	encoded, err := io.ReadAll(r)
	var set descriptorpb.FileDescriptorSet
	if err = errors.Join(err, proto.Unmarshal(encoded, &set)); err != nil {
		return nil, fmt.Errorf("read %s: %w", image, err)
	}
	return protodesc.NewFiles(&set)
}

// stop kills the process or shuts it down, and returns the first failure together with the server's log.
func (s *server) stop(signal os.Signal) error {
	if signal == os.Kill {
		_ = s.node.Kill() // It may have ended already.
	} else if err := s.node.Stop(waitLimit); err != nil {
		s.fail("the server ended with %v", err)
	}
	return s.node.Explain(s.err)
}

func (s *server) url() string { return "http://" + s.node.Addr }

func (s *server) fail(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf(format, args...)
	}
}

// await polls until done reports true.
func (s *server) await(what string, done func() bool) {
	err := s.node.Await(s.ctx, waitLimit, func(context.Context) error {
		if s.err == nil && !done() {
			return errors.New("timed out")
		}
		return nil
	})
	if err != nil {
		s.fail("waiting until %s: %w", what, err)
	}
}

// status returns the HTTP status of a GET, or 0 if there is no response.
func (s *server) status(path string) int {
	status, _, _ := s.send(http.MethodGet, path, "")
	return status
}

func (s *server) send(method, path, body string) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(s.ctx, waitLimit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, s.url()+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if s.token != "" {
		req.Header.Set("Authorization", "Bearer "+s.token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	content, err := io.ReadAll(res.Body)
	return res.StatusCode, content, err
}

// call makes a call that must succeed, such as "JobService.GetJob". The request is JSON, formatted as by fmt.Sprintf.
func (s *server) call(procedure, request string, args ...any) object {
	response := s.try(procedure, request, args...)
	if code, failed := response["errorCode"]; failed {
		s.fail("%s %s: %v: %v", procedure, fmt.Sprintf(request, args...), code, response["errorMessage"])
	}
	return response
}

// try is like call, but returns an error response as {"errorCode": …, "errorMessage": …}.
func (s *server) try(procedure, request string, args ...any) object {
	if s.err != nil {
		return object{}
	}
	response, err := s.roundTrip(procedure, fmt.Sprintf(request, args...))
	if err != nil {
		s.fail("%s: %w", procedure, err)
		return object{}
	}
	return response
}

func (s *server) roundTrip(procedure, request string) (object, error) {
	method, err := s.schema.FindDescriptorByName(protoreflect.FullName("carillon.v1." + procedure))
	if err != nil {
		return nil, err
	}
	status, body, err := s.send(http.MethodPost, "/carillon.v1."+strings.Replace(procedure, ".", "/", 1), request)
	if err != nil {
		return nil, err
	}
	var response object
	if status != http.StatusOK {
		err := json.Unmarshal(body, &response)
		return object{"errorCode": response["code"], "errorMessage": response["message"]}, err
	}
	message := dynamicpb.NewMessage(method.(protoreflect.MethodDescriptor).Output())
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, message); err != nil {
		return nil, err
	}
	if body, err = protojson.Marshal(message); err != nil {
		return nil, err
	}
	return response, json.Unmarshal(body, &response)
}

// objects returns the elements of a JSON array of objects, or none if the value is absent.
func objects(array any) []object {
	var all []object
	elements, _ := array.([]any)
	for _, element := range elements {
		all = append(all, element.(object))
	}
	return all
}

// field returns the value at a path of nested objects, or nil.
func field(value any, path ...string) any {
	for _, name := range path {
		parent, _ := value.(object)
		value = parent[name]
	}
	return value
}
