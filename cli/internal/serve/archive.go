package serve

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/node"
)

func archiveFlags(d node.Archive) []flags.Flag {
	const group = "continuous backup:"
	return []flags.Flag{
		flags.String("archive-to", "Back up continuously to this `LOCATION`, a directory or s3://BUCKET/PREFIX; the same on every node").In(group),
		flags.Bool("archive-off", "End the continuous backup, and the alarm about a missing --archive-to").In(group),
		flags.Strings("archive-recipient", "Encrypt the archive to this age public `KEY`; repeatable").In(group),
		flags.Duration("archive-retention", "`DURATION` for which the archive can restore any moment").Default(d.Retention).In(group),
		flags.Duration("archive-every", "`INTERVAL` between uploads of the log, from 100ms to 30s").Default(d.Every).In(group),
		flags.Duration("archive-base-every", "`INTERVAL` between snapshots of each shard; a shorter one speeds up restores").
			Default(d.BaseEvery).In(group),
		flags.Int64("archive-log-bytes", "Keep up to this many `BYTES` of log on disk while the archive is slow or unreachable").
			Default(d.LogBytes).In(group),
		flags.String("archive-s3-endpoint", "`URL` of an S3-compatible server (default: the AWS settings, or Amazon S3)").In(group),
		flags.String("archive-s3-region", "`REGION` of the bucket (default: ask the server)").In(group),
		flags.String("archive-s3-profile", "Take the S3 credentials from this `PROFILE` of the AWS configuration").In(group),
		flags.Bool("archive-s3-use-role", "Take the S3 credentials from the role of this instance, container or pod").In(group),
	}
}

func archiveConfig(c *cli.Context) (node.Archive, error) {
	a := node.Archive{
		To: c.String("archive-to"), Recipients: slices.DeleteFunc(c.StringSlice("archive-recipient"), func(key string) bool { return key == "" }),
		Retention: c.Duration("archive-retention"), Every: c.Duration("archive-every"), BaseEvery: c.Duration("archive-base-every"),
		LogBytes: c.Int64("archive-log-bytes"), S3Endpoint: c.String("archive-s3-endpoint"), S3Region: c.String("archive-s3-region"),
		S3Profile: c.String("archive-s3-profile"), S3UseRole: c.Bool("archive-s3-use-role"), Off: c.Bool("archive-off"),
	}
	if name := firstArchiveSetting(c); a.To == "" && name != "" {
		return a, exit.Usagef(c, "--%s needs --archive-to, without which nothing is backed up; give a location, or remove the setting", name)
	}
	if a.Retention == 0 || a.Every == 0 || a.BaseEvery == 0 || a.LogBytes == 0 { // a Config would take 0 for the default
		return a, exit.Usagef(c, "--archive-retention, --archive-every, --archive-base-every and --archive-log-bytes cannot be 0; "+
			"to turn the archive off, replace the archive's settings with --archive-off")
	}
	return a, nil
}

// firstArchiveSetting returns the name of an archive flag that was given, or "". Empty and false values turn a setting off.
func firstArchiveSetting(c *cli.Context) string {
	for _, f := range archiveFlags(node.Archive{}) {
		value := c.Value(f.Name)
		if list, ok := value.(cli.StringSlice); ok {
			value = strings.Join(list.Value(), "")
		}
		if f.Name != "archive-off" && c.IsSet(f.Name) && value != "" && value != false {
			return f.Name
		}
	}
	return ""
}
