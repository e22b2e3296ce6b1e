package cluster

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// noStandby is the value of --standby that removes the standby region.
const noStandby = "none"

// RegionCommand declares the region command.
func RegionCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "region", Usage: "Keep a standby in a second region, and move the home there",
		Examples: `# Show how far the standby region is behind.
			carillon region status`,
		Subcommands: []*cmd.Command{
			{
				Name: "set", Usage: "Name the home region and the standby region",
				Description: "Every node needs a region in its --locality. Run this before you start the standby region's nodes.\n" +
					"Afterwards, only a switchover or a failover changes the home.",
				Examples: `# Keep the votes in eu, and a standby of each shard in us.
					carillon region set --home eu --standby us`,
				Flags: []flags.Flag{
					flags.String("home", "`REGION` whose nodes vote and lead").Required().Sets("home"),
					flags.String("standby", "`REGION` that keeps a standby of each shard, or none to remove the standbys").Required().Sets("standby"),
				},
				Action: cmd.Remote(set),
			},
			{
				Name: "status", Usage: "Show the regions, the standby's lag and the running switchover",
				Examples: `# Include the lag of every shard.
					carillon region status --shards`,
				Flags:  []flags.Flag{flags.Bool("shards", "Also show the standby of every shard")},
				Action: cmd.Remote(status),
			},
			switchoverCommand(),
			failoverCommand(dial),
		},
	}
}

func set(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.SetRegionsRequest{Home: c.String("home"), Standby: c.String("standby")}
	if req.Standby == noStandby {
		req.Standby = ""
	}
	res, err := c.Client.SetRegions(ctx, req)
	if err != nil {
		return err
	}
	return c.Print.Message(res, summaryLines(res.Regions))
}

func status(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.GetRegions(ctx, &carillonv1.GetRegionsRequest{})
	if err != nil {
		return err
	}
	blocks := [][][]string{summaryLines(res.Regions)}
	if c.Bool("shards") && len(res.Regions.GetStandbys()) > 0 {
		blocks = append(blocks, standbyRows(res.Regions))
	}
	return c.Print.Message(res, blocks...)
}

func summaryLines(r *carillonv1.Regions) [][]string {
	if r == nil {
		return [][]string{{"no regions are set; see 'carillon region set --help'"}}
	}
	lines := [][]string{{statename.Regions(r)}}
	if r.Switchover != nil {
		lines = append(lines, []string{switchoverText(r.Switchover)})
	}
	if r.FailoverEpoch > 0 {
		lines = append(lines, []string{fmt.Sprint("the last failover began epoch ", r.FailoverEpoch)})
	}
	if r.CopyTime != nil {
		lines = append(lines, []string{"this node has not reached the control plane since " + cell.Time(r.CopyTime) + ", so this may be out of date"})
	}
	return lines
}

func standbyRows(r *carillonv1.Regions) [][]string {
	rows := [][]string{{"SHARD", "STANDBY", "LAG"}}
	for _, s := range r.Standbys {
		rows = append(rows, []string{fmt.Sprint(s.Shard), cell.OrDash(s.Node), cell.Duration(s.Lag)})
	}
	return rows
}
