package version

import (
	"runtime/debug"
	"testing"
)

const commit = "0123456789ab"

func TestABuildHasTheVersionOfItsTagOrOfItsSource(t *testing.T) {
	const pseudo = "v0.0.0-20260102030405-" + commit
	built := func(version string) *debug.BuildInfo {
		return &debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: version}}
	}
	embedded := func(replace *debug.Module) *debug.BuildInfo {
		return &debug.BuildInfo{
			Main: debug.Module{Path: "example.com/program", Version: "v9.0.0"},
			Deps: []*debug.Module{{Path: "example.com/library", Version: "v8.0.0"}, {Path: modulePath, Version: "v1.2.3", Replace: replace}},
		}
	}
	for name, c := range map[string]struct {
		info *debug.BuildInfo
		want string
	}{
		"a tag":                   {built("v1.2.3"), "1.2.3"},
		"a commit":                {built(pseudo), withCommit(Source, commit, false)},
		"a commit after a tag":    {built("v0.4.1-0.20260102030405-" + commit), withCommit(Source, commit, false)},
		"a modified checkout":     {built(pseudo + "+dirty"), withCommit(Source, commit, true)},
		"built without git":       {built("(devel)"), Source},
		"no build information":    {nil, Source},
		"embedded":                {embedded(nil), "1.2.3"},
		"replaced by a fork":      {embedded(&debug.Module{Version: "v1.2.4"}), "1.2.4"},
		"replaced by a directory": {embedded(&debug.Module{Path: "../carillon"}), Source},
	} {
		got := OfBuild(c.info)
		if got != c.want {
			t.Errorf("%s: the version is %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyAnUnmodifiedReleaseOmitsTheCommit(t *testing.T) {
	for _, c := range []struct {
		source   string
		modified bool
		want     string
	}{
		{"1.2.0-dev", false, "1.2.0-dev+0123456789ab"},
		{"1.2.0-dev", true, "1.2.0-dev+0123456789ab.dirty"},
		{"1.2.0", false, "1.2.0"},
		{"1.2.0", true, "1.2.0+0123456789ab.dirty"},
	} {
		got := withCommit(c.source, commit, c.modified)
		if got != c.want {
			t.Errorf("the version is %q, want %q", got, c.want)
		}
	}
}
