package callspec

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// releases holds the descriptors of every release, in any order.
type releases []*protoregistry.Files

func readReleases(t *testing.T) (all releases) {
	for _, path := range must(filepath.Glob("../../../integration/compat/testdata/*/proto.binpb.gz")) {
		var set descriptorpb.FileDescriptorSet
		if err := proto.Unmarshal(must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(must(os.ReadFile(path))))))), &set); err != nil {
			t.Fatal(err)
		}
		all = append(all, must(protodesc.NewFiles(&set)))
	}
	if len(all) != Revision && len(all) != Revision-1 {
		t.Fatalf("Revision is %d, but there are %d releases", Revision, len(all))
	}
	return all
}

// revisionOf returns the revision that introduced d. Nothing is ever removed, so the releases that lack it are the earlier ones.
func (all releases) revisionOf(d protoreflect.Descriptor) uint32 {
	revision := uint32(1)
	for _, files := range all {
		if _, err := files.FindDescriptorByName(d.FullName()); err != nil {
			revision++
		}
	}
	return revision
}

func TestEveryAdditionToARequestDeclaresItsRevision(t *testing.T) {
	released := readReleases(t)
	// check is given the revision of the call or field that contains d, and returns the one for the contents of d.
	check := func(d protoreflect.Descriptor, option string, since *v1.Since, outer uint32) uint32 {
		want := released.revisionOf(d)
		if (want > outer || since.GetRevision() != 0) && since.GetRevision() != want {
			t.Errorf("%s needs [(%s).revision = %d]; see Since in options.proto", d.FullName(), option, want)
		}
		if want > Revision {
			t.Errorf("%s is newer than the last release: raise Revision to %d", d.FullName(), want)
		}
		return max(want, outer)
	}
	var walk func(path []protoreflect.MessageDescriptor, outer uint32)
	walk = func(path []protoreflect.MessageDescriptor, outer uint32) {
		fields := path[len(path)-1].Fields()
		for i := range fields.Len() {
			fd := fields.Get(i)
			since := sinceOf(fd)
			inner := check(fd, "since", since, outer)
			switch with := protoreflect.Name(since.GetOnlyWith()); {
			case with != "" && fields.ByName(with) == nil:
				t.Errorf("%s: only_with names no field", fd.FullName())
			case slices.Contains(path, fd.Message()), fd.IsMap() && (fd.MapValue().Message() != nil || fd.MapValue().Enum() != nil):
				t.Errorf("%s: the SDKs cannot search a recursive message or the values of a map", fd.FullName())
			case fd.Enum() != nil:
				for k := range fd.Enum().Values().Len() {
					value := fd.Enum().Values().Get(k)
					check(value, "value_since", proto.GetExtension(value.Options(), v1.E_ValueSince).(*v1.Since), inner)
				}
			case fd.Message() != nil && !since.GetHint():
				walk(append(path, fd.Message()), inner)
			}
		}
	}
	for _, method := range Methods() {
		walk([]protoreflect.MessageDescriptor{method.Input()}, released.revisionOf(method))
	}
}
