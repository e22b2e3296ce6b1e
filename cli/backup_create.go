package cli

import (
	"context"
	"math"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/urfave/cli/v2"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/archive"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	defaultBackupRate = 16 << 20
	// minBackupRate keeps the pause between two pages well below the minute after which the server closes a snapshot.
	minBackupRate = 128 << 10
	// backupRequestTimeout is the default of --timeout. It outlasts an election on a busy cluster.
	backupRequestTimeout = time.Minute
)

func (p *program) backupCreateCommand() *cli.Command {
	c := p.clientCommand(cli.Command{
		Name: "create", Usage: "Back up a running cluster to a directory or to S3",
		Description: "The backup has all jobs, executions, settings, access records and the audit log, but no events. Everything that\n" +
			"was acknowledged before the command began is included. It needs the admin role with --read-payloads.\n\n" +
			"The destination must be new or empty. A backup continues through the loss of a node; give several nodes in\n" +
			"--addr so that it also survives the loss of the one that it calls. If it fails, its files are removed.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "to", Required: true, Usage: "`LOCATION` of the new backup: a directory or s3://BUCKET/PREFIX"},
			backupKeyFlag(),
			&cli.StringSliceFlag{Name: "recipient", Usage: "Encrypt to this age public `KEY` (age1...) instead of with a key file; repeatable"},
			&cli.StringFlag{
				Name: "rate", DefaultText: sizeText(defaultBackupRate),
				Usage: "Read at most this `SIZE` per second from the cluster, before compression; 0 means no limit",
			},
		}, s3Flags()...),
	}, p.createBackup)
	perRequest(c)
	for _, f := range c.Flags {
		if timeout, ok := f.(*cli.DurationFlag); ok && timeout.Name == "timeout" {
			timeout.Value = backupRequestTimeout
		}
	}
	return c
}

// createdBackup is the output of backup create.
type createdBackup struct {
	backupSummary
	Seconds float64 `json:"seconds"`
	// Restarts counts how often a shard had to be read again from its beginning.
	Restarts int `json:"restarts"`
}

func (p *program) createBackup(_ context.Context, c *call) error {
	ctx, began := c.Context.Context, time.Now() // --timeout applies to each request
	limiter, err := backupLimiter(c.Context)
	if err != nil {
		return err
	}
	keys, err := newBackupKeys(c.Context)
	if err != nil {
		return err
	}
	to, err := backupLocation(c.Context, "to", p.warn)
	if err != nil {
		return err
	}
	run := &backupRun{client: c.client, to: to, keys: keys, limiter: limiter, warn: p.warn, newProgress: func(shards int) backupProgress {
		return backupProgress{p.bar(int64(shards), "backing up", progressbar.OptionShowCount())}
	}}
	manifest, err := run.create(ctx)
	if err != nil {
		return err
	}
	if _, err := c.client.RecordBackup(ctx, &carillonv1.RecordBackupRequest{Time: timestamppb.New(manifest.Time)}); err != nil {
		p.warn("the backup is complete, but the cluster has not recorded it, so monitoring still shows the previous one: %v", err)
	}
	took := time.Since(began).Round(time.Millisecond)
	report := createdBackup{summarizeBackup(to.String(), manifest), took.Seconds(), run.restarts}
	return c.print.backupReport(report, append(report.table(), []string{"duration", short(took)}))
}

// backupLimiter reads --rate. The limiter counts bytes, and allows one second's worth at once.
func backupLimiter(c *cli.Context) (*rate.Limiter, error) {
	size, err := sizeFlag(c, "rate")
	switch {
	case err != nil:
		return nil, err
	case size == nil:
		size = new(uint64(defaultBackupRate))
	case *size == 0:
		return rate.NewLimiter(rate.Inf, math.MaxInt32), nil
	case *size < minBackupRate:
		return nil, usage(c, "--rate must be at least %s, or 0 for no limit; is %s", sizeText(minBackupRate), sizeText(*size))
	}
	return rate.NewLimiter(rate.Limit(*size), int(min(*size, math.MaxInt32))), nil
}

// newBackupKeys returns the keys for a new backup. --recipient overrides a key file that comes from the environment.
func newBackupKeys(c *cli.Context) (archive.Keys, error) {
	recipients := c.StringSlice("recipient")
	if len(recipients) == 0 {
		return backupKeys(c)
	}
	if c.String("encryption-key-file") != os.Getenv(variableOf("encryption-key-file")) {
		return archive.Keys{}, usage(c, "give either --encryption-key-file or --recipient, not both")
	}
	keys, err := archive.ParseRecipients(recipients)
	if err != nil {
		return archive.Keys{}, usage(c, "--recipient: %s", err)
	}
	return keys, nil
}
