package node

import (
	"runtime/debug"
	"testing"
)

func TestTheVersionIsThatOfCarillonsModule(t *testing.T) {
	const pseudo = "v0.0.0-20260102030405-0123456789ab"
	program := debug.Module{Path: "example.com/program", Version: "v9.0.0"}
	dependency := func(replace *debug.Module) []*debug.Module {
		return []*debug.Module{{Path: "example.com/library", Version: "v8.0.0"}, {Path: modulePath, Version: "v1.2.3", Replace: replace}}
	}
	for name, c := range map[string]struct {
		info debug.BuildInfo
		want string
	}{
		"installed from a tag":    {debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: "v1.2.3"}}, "v1.2.3"},
		"installed from a commit": {debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: pseudo}}, pseudo},
		"built without git":       {debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: "(devel)"}}, "dev"},
		"embedded":                {debug.BuildInfo{Main: program, Deps: dependency(nil)}, "v1.2.3"},
		"replaced by a fork":      {debug.BuildInfo{Main: program, Deps: dependency(&debug.Module{Version: "v1.2.4"})}, "v1.2.4"},
		"replaced by a directory": {debug.BuildInfo{Main: program, Deps: dependency(&debug.Module{Path: "../carillon"})}, "dev"},
	} {
		if got := moduleVersion(&c.info); got != c.want {
			t.Errorf("%s: the version is %q, want %q", name, got, c.want)
		}
	}
}
