package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// bufFoundProblems is the exit code with which buf reports findings, as opposed to its own failure.
const bufFoundProblems = 100

func recordProto(ctx context.Context, t *tree, baseline string) error {
	_, err := t.tool(ctx, t.dir, "buf", "build", "--exclude-source-info", "-o", baseline)
	return err
}

// apiName matches a finding in the public API, and the first name that it quotes.
var apiName = regexp.MustCompile(`^proto/carillon/v1/.*?"([A-Za-z]\w*)"`)

// compareProto runs buf breaking. A change to the encodings or the stored format is never allowed. The other rules of the tree's
// buf.yaml protect generated code, and the changelog can announce such a change in the public API.
func compareProto(ctx context.Context, t *tree, baseline string) (changes []change, err error) {
	const encodingRules = `{"version": "v2", "modules": [{"path": "proto"}], "breaking": {"use": ["WIRE_JSON"], "ignore": ["proto/google"],
		"ignore_only": {"FIELD_NO_DELETE_UNLESS_NAME_RESERVED": ["proto/carillon/cluster"]}}}`
	ofEncodings, err := findBreaks(ctx, t, baseline, "--config", encodingRules)
	if err != nil {
		return nil, err
	}
	all, err := findBreaks(ctx, t, baseline)
	for _, finding := range all {
		c := change{text: finding}
		if match := apiName.FindStringSubmatch(finding); match != nil {
			c.name = match[1]
		}
		changes = append(changes, c)
	}
	for _, finding := range ofEncodings {
		changes = append(changes, change{text: finding})
	}
	return changes, err
}

func findBreaks(ctx context.Context, t *tree, baseline string, flags ...string) ([]string, error) {
	out, err := t.tool(ctx, t.dir, "buf", append([]string{"breaking", "--against", baseline}, flags...)...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == bufFoundProblems && len(out) > 0 {
		return lines(out), nil
	}
	return nil, err
}

// listRoutes lists the google.api.http bindings, from which the server builds its REST router. buf breaking ignores them.
func listRoutes(ctx context.Context, t *tree) ([]item, error) {
	out, err := t.tool(ctx, t.dir, "buf", "build", "--exclude-source-info", "--as-file-descriptor-set", "-o", "-")
	if err != nil {
		return nil, err
	}
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(out, &set); err != nil {
		return nil, fmt.Errorf("decode the output of buf build: %w", err)
	}
	var routes []item
	for _, file := range set.GetFile() {
		for _, service := range file.GetService() {
			for _, method := range service.GetMethod() {
				rule, _ := proto.GetExtension(method.GetOptions(), annotations.E_Http).(*annotations.HttpRule)
				if rule == nil {
					continue
				}
				for _, binding := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
					route := verbAndPath(binding)
					_, path, _ := strings.Cut(route, " ")
					routes = append(routes, item{fmt.Sprintf("%s %s.%s.%s body=%q response_body=%q", route,
						file.GetPackage(), service.GetName(), method.GetName(), binding.GetBody(), binding.GetResponseBody()), path})
				}
			}
		}
	}
	return routes, nil
}

func verbAndPath(rule *annotations.HttpRule) string {
	switch pattern := rule.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		return "GET " + pattern.Get
	case *annotations.HttpRule_Post:
		return "POST " + pattern.Post
	case *annotations.HttpRule_Put:
		return "PUT " + pattern.Put
	case *annotations.HttpRule_Patch:
		return "PATCH " + pattern.Patch
	case *annotations.HttpRule_Delete:
		return "DELETE " + pattern.Delete
	}
	return rule.GetCustom().GetKind() + " " + rule.GetCustom().GetPath()
}
