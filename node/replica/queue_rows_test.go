package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestCommandsOfAnEntryShareTheRowLimit(t *testing.T) {
	type commands = []*storagev1.Command
	claim := func(n int) *storagev1.Command {
		return &storagev1.Command{Claim: &storagev1.Claim{Picks: make([][]byte, n)}}
	}
	create := func(n int) *storagev1.Command {
		return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: slices.Repeat([]*storagev1.CreateJob{{}}, n)}}
	}
	step, sweep := &storagev1.Command{StepTask: &storagev1.StepTask{Limit: 500}}, &storagev1.Command{Housekeep: &storagev1.Housekeep{}}
	// want has the number of commands from each lane in each entry.
	for name, c := range map[string]struct {
		accepted, sheddable commands
		want                string
	}{
		"at the limit":     {commands{claim(499), step}, commands{create(1)}, "[2+1]"},
		"above the limit":  {commands{claim(500), step}, commands{create(1)}, "[2+0 0+1]"},
		"steps":            {commands{step, step, step, sweep}, nil, "[2+0 1+0 1+0]"},
		"creates":          {nil, commands{create(600), create(400), create(1)}, "[0+2 0+1]"},
		"invalid size":     {commands{claim(1001), claim(1)}, nil, "[1+0 1+0]"},
		"no lane starves":  {commands{sweep, sweep, sweep}, commands{create(1000), create(1000)}, "[1+0 0+1 1+0 0+1 1+0]"},
		"entries are full": {commands{step, step, step, step}, commands{create(250), create(250)}, "[2+0 1+2 1+0]"},
	} {
		var q queue
		for maxDelay, cmds := range map[time.Duration]commands{0: c.accepted, time.Second: c.sheddable} {
			for _, cmd := range cmds {
				q.push(shard.Command{Command: cmd}, maxDelay, len(cmds), minLaneBytes, 1)
			}
		}
		var entries []string
		for q.len() > 0 && len(entries) < 10 {
			next := q.next(maxEntryBytes)
			q.drop(next)
			entries = append(entries, fmt.Sprintf("%d+%d", next.accepted, next.sheddable))
		}
		if got := fmt.Sprint(entries); got != c.want {
			t.Errorf("%s: the entries are %s, want %s", name, got, c.want)
		}
	}
}
