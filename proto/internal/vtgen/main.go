// Command vtgen is a protoc plugin that runs vtprotobuf's generator on chosen messages, which vtprotobuf's own plugin cannot do. Its
// code is about twice as fast as reflection, but slow to compile, so only the messages that need it get it. buf.gen.yaml lists them:
//
//	fast=NAME    a message or a method, and every message that it contains
//	stored=NAME  a package of stored records. All its messages get the code, a clone, and a decoder that shares memory with its input.
//
// buf calls the plugin once for each package.
package main

import (
	"fmt"
	"slices"

	_ "github.com/planetscale/vtprotobuf/features/clone"
	_ "github.com/planetscale/vtprotobuf/features/marshal"
	_ "github.com/planetscale/vtprotobuf/features/size"
	_ "github.com/planetscale/vtprotobuf/features/unmarshal"
	"github.com/planetscale/vtprotobuf/generator"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

func main() {
	generator.RegisterFeature("unmarshal_copy", func(g *generator.GeneratedFile) generator.FeatureGenerator { return copyingDecoder{g} })
	options := map[string][]protoreflect.FullName{}
	protogen.Options{ParamFunc: func(name, value string) error {
		if name != "fast" && name != "stored" {
			return fmt.Errorf("unknown option %q", name)
		}
		options[name] = append(options[name], protoreflect.FullName(value))
		return nil
	}}.Run(func(plugin *protogen.Plugin) error { return generate(plugin, options["fast"], options["stored"]) })
}

func generate(plugin *protogen.Plugin, fast, stored []protoreflect.FullName) error {
	pkg := plugin.FilesByPath[plugin.Request.FileToGenerate[0]].Desc.Package()
	features := []string{"marshal", "size", "clone", "unmarshal_unsafe", "unmarshal_copy"}
	if !slices.Contains(stored, pkg) {
		features = []string{"marshal", "size", "unmarshal"}
		if err := keepOnly(plugin.Files, pkg, fast); err != nil {
			return err
		}
	}
	g, err := generator.NewGenerator(plugin, features, &generator.Config{})
	if err != nil {
		return err
	}
	g.Generate()
	return nil
}

// keepOnly removes from files the messages that the roots in pkg do not contain.
func keepOnly(files []*protogen.File, pkg protoreflect.FullName, roots []protoreflect.FullName) error {
	var registry protoregistry.Files
	for _, file := range files {
		if err := registry.RegisterFile(file.Desc); err != nil {
			return err
		}
	}
	kept := messageSet{}
	for _, name := range roots {
		if name.Parent() != pkg && name.Parent().Parent() != pkg {
			continue
		}
		switch root, _ := registry.FindDescriptorByName(name); root := root.(type) {
		case protoreflect.MessageDescriptor:
			kept.add(root)
		case protoreflect.MethodDescriptor:
			kept.add(root.Input())
			kept.add(root.Output())
		default:
			return fmt.Errorf("%s is not a message or a method", name)
		}
	}
	for _, file := range files {
		file.Messages = slices.DeleteFunc(file.Messages, func(m *protogen.Message) bool { return !kept[m.Desc.FullName()] })
	}
	return nil
}

type messageSet map[protoreflect.FullName]bool

// add adds a message and those that it contains.
func (s messageSet) add(m protoreflect.MessageDescriptor) {
	if m == nil || s[m.FullName()] {
		return
	}
	s[m.FullName()] = true
	for i := range m.Fields().Len() {
		s.add(m.Fields().Get(i).Message())
	}
}

// copyingDecoder generates an UnmarshalVT that calls UnmarshalVTUnsafe on a copy of its input, so that one decoder serves both.
type copyingDecoder struct{ *generator.GeneratedFile }

func (g copyingDecoder) GenerateFile(file *protogen.File) bool {
	for _, m := range file.Messages {
		g.P("// UnmarshalVT decodes a copy of b. Each string and byte slice of m keeps that whole copy in memory.")
		g.P("func (m *", m.GoIdent, ") UnmarshalVT(b []byte) error { return m.UnmarshalVTUnsafe(", g.Ident("bytes", "Clone"), "(b)) }")
		g.P()
	}
	return len(file.Messages) > 0
}
