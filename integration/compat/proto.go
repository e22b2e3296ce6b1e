package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"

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

// compareProto runs buf breaking with the rules in the tree's buf.yaml.
func compareProto(ctx context.Context, t *tree, baseline string) ([]string, error) {
	out, err := t.tool(ctx, t.dir, "buf", "breaking", "--against", baseline)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == bufFoundProblems && len(out) > 0 {
		return lines(out), nil
	}
	return nil, err
}

// listRoutes lists the google.api.http bindings, from which the server builds its REST router. buf breaking ignores them.
func listRoutes(ctx context.Context, t *tree) ([]string, error) {
	out, err := t.tool(ctx, t.dir, "buf", "build", "--exclude-source-info", "--as-file-descriptor-set", "-o", "-")
	if err != nil {
		return nil, err
	}
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(out, &set); err != nil {
		return nil, fmt.Errorf("decode the output of buf build: %w", err)
	}
	var routes []string
	for _, file := range set.GetFile() {
		for _, service := range file.GetService() {
			for _, method := range service.GetMethod() {
				rule, _ := proto.GetExtension(method.GetOptions(), annotations.E_Http).(*annotations.HttpRule)
				if rule == nil {
					continue
				}
				for _, binding := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
					routes = append(routes, fmt.Sprintf("%s %s.%s.%s body=%q response_body=%q", verbAndPath(binding),
						file.GetPackage(), service.GetName(), method.GetName(), binding.GetBody(), binding.GetResponseBody()))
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
