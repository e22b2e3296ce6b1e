package serve

import (
	"errors"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestServeSizesItsMemory(t *testing.T) {
	const mib = 1 << 20
	caches := func(block, memTable, rows int64) cacheSizes {
		return cacheSizes{Block: block * mib, MemTable: memTable * mib, Rows: rows * mib}
	}
	for name, tc := range map[string]struct {
		flags, goMemLimit string
		container         int64
		unreadable        error
		want              cacheSizes
		// budget is what the Go limit is derived from, or 0 if that limit must not change.
		budget int64
		logged string
	}{
		"no limit":         {want: caches(64, 48, 64)},
		"unreadable limit": {unreadable: errors.New("denied"), want: caches(64, 48, 64), logged: "denied"},
		"container":        {container: 2048 * mib, want: caches(512, 48, 64), budget: 2048 * mib, logged: `from="control group"`},
		"tiny container":   {container: 64 * mib, want: caches(16, 8, 16), budget: 256 * mib, logged: "below the minimum"},
		"flag":             {flags: "--memory-bytes 256MiB", container: 2048 * mib, want: caches(16, 8, 16), budget: 256 * mib},
		"GOMEMLIMIT":       {flags: "--memory-bytes 2GiB", goMemLimit: "off", want: caches(512, 48, 64)},
		"explicit default": {flags: "--cache-bytes 64MiB", container: 2048 * mib, want: caches(64, 48, 64), budget: 2048 * mib},
		"explicit, too big": {
			flags: "--memtable-bytes 128MiB --row-cache-bytes 100MiB", container: 512 * mib,
			want: caches(32, 128, 100), budget: 512 * mib, logged: "too little memory",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("GOMEMLIMIT", tc.goMemLimit)
			wantLimit := debug.SetMemoryLimit(-1)
			if tc.budget != 0 {
				wantLimit = tc.want.GoLimit(tc.budget)
			}
			var log strings.Builder
			err := parseServe(t, tc.flags, func(c *cli.Context) error {
				c.App.ErrWriter = &log
				config, err := nodeConfig(c)
				if err != nil {
					return err
				}
				restore, err := sizeMemory(c, &config, func() (int64, error) { return tc.container, tc.unreadable })
				if err != nil {
					return err
				}
				defer restore()
				if want, ok := map[int64]int64{256 * mib: 16 * mib, 2048 * mib: 384 * mib}[tc.budget]; ok && config.DueJobsBytes != want {
					t.Errorf("due jobs get %d bytes, want %d", config.DueJobsBytes, want)
				}
				got := cacheSizes{Block: config.CacheBytes, MemTable: config.MemTableBytes, Rows: config.RowCacheBytes}
				if limit := debug.SetMemoryLimit(-1); got != tc.want || limit != wantLimit {
					t.Errorf("got %+v and the Go limit %d, want %+v and %d", got, limit, tc.want, wantLimit)
				}
				return nil
			})
			if err != nil || !strings.Contains(log.String(), tc.logged) {
				t.Errorf("error %v; want %q in the log:\n%s", err, tc.logged, &log)
			}
		})
	}
}

func TestServeMemoryBytesHasLimits(t *testing.T) {
	for value, valid := range map[string]bool{"-1": false, "268435455": false, "256MiB": true, "2TiB": true, "2199023255553": false} {
		err := parseServe(t, "--memory-bytes "+value, func(c *cli.Context) error {
			config, err := nodeConfig(c)
			if err != nil {
				return err
			}
			restore, err := sizeMemory(c, &config, containerMemoryLimit)
			if err != nil {
				return err
			}
			restore()
			return config.Validate()
		})
		if valid != (err == nil) || !valid && !strings.Contains(err.Error(), "between 256MiB and 2TiB") {
			t.Errorf("--memory-bytes %s: %v", value, err)
		}
	}
}
