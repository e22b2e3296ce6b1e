package backups

import (
	"context"
	"math"
	"os"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	defaultBackupRate = 16 << 20
	// minBackupRate keeps the pause between two pages well below the minute after which the server closes a snapshot.
	minBackupRate = 128 << 10
	// backupRequestTimeout is the default of --timeout. It outlasts an election on a busy cluster.
	backupRequestTimeout = time.Minute
)

func backupCreateCommand() *cmd.Command {
	return &cmd.Command{
		Name: "create", Usage: "Back up a running cluster to a directory or to S3",
		Description: "The backup has all jobs, executions, settings, access records and the audit log, but no events. Everything that\n" +
			"was acknowledged before the command began is included. It needs the admin role with --read-payloads.\n\n" +
			"The destination must be new or empty. A backup continues through the loss of a node; give several nodes in\n" +
			"--addr so that it also survives the loss of the one that it calls. If it fails, its files are removed.\n\n" +
			"A cluster that is encrypted at rest needs --encryption-key-file or --recipient.",
		Examples: `# Back up to a new directory.
			carillon backup create --to /backups/2026-01-31

			# Back up to S3, encrypted.
			carillon backup create --to s3://backups/carillon/2026-01-31 --encryption-key-file /etc/carillon/backup.key`,
		Flags: append([]flags.Flag{
			flags.String("to", "`LOCATION` of the new backup: a directory or s3://BUCKET/PREFIX").Required(),
			backupKeyFlag,
			flags.Strings("recipient", "Encrypt to this age public `KEY` (age1...) instead of with a key file; repeatable"),
			flags.Bool("allow-unencrypted", "Write plaintext although the cluster is encrypted at rest"),
			flags.String("rate", "Read at most this `SIZE` per second from the cluster, before compression; 0 means no limit").
				DefaultText(cell.Size(defaultBackupRate)),
		}, s3Flags()...),
		Action: cmd.Remote(createBackup), Timeout: backupRequestTimeout, TimeoutPerRequest: true,
	}
}

// CreateReport is the output of backup create.
type CreateReport struct {
	Summary
	Seconds float64 `json:"seconds"`
	// Restarts counts how often a shard had to be read again from its beginning.
	Restarts int `json:"restarts"`
}

func createBackup(ctx context.Context, c *cmd.Call) error {
	began := time.Now()
	limiter, err := backupLimiter(c.Context)
	if err != nil {
		return err
	}
	keys, err := newBackupKeys(c.Context)
	if err != nil {
		return err
	}
	to, err := backupLocation(c.Context, "to")
	if err != nil {
		return err
	}
	if !keys.Encrypts() {
		if err := checkPlaintextBackup(ctx, c); err != nil {
			return err
		}
	}
	run := &backupRun{client: c.Client, to: to, keys: keys, limiter: limiter, notices: c.Print.Notices}
	manifest, err := run.create(ctx)
	if err != nil {
		return err
	}
	if _, err := c.Client.RecordBackup(ctx, &carillonv1.RecordBackupRequest{Time: timestamppb.New(manifest.Time)}); err != nil {
		c.Print.Warnf("the backup is complete, but the cluster has not recorded it, so monitoring still shows the previous one: %v", err)
	}
	took := time.Since(began).Round(time.Millisecond)
	report := CreateReport{summarizeBackup(to.String(), manifest), took.Seconds(), run.restarts}
	return c.Print.Report(report, append(report.table(), []string{"duration", cell.Rounded(took)}))
}

// backupLimiter reads --rate. The limiter counts bytes, and allows one second's worth at once.
func backupLimiter(c *cli.Context) (*rate.Limiter, error) {
	if !c.IsSet("rate") {
		return rate.NewLimiter(defaultBackupRate, defaultBackupRate), nil
	}
	size, err := flags.ReadSize(c, "rate")
	switch {
	case err != nil:
		return nil, err
	case size == 0:
		return rate.NewLimiter(rate.Inf, math.MaxInt32), nil
	case size < minBackupRate:
		return nil, exit.Usagef(c, "--rate must be at least %s, or 0 for no limit; is %s", cell.Size(minBackupRate), cell.Size(size))
	}
	return rate.NewLimiter(rate.Limit(size), int(min(size, math.MaxInt32))), nil
}

// newBackupKeys returns the keys for a new backup. --recipient overrides a key file that comes from the environment.
func newBackupKeys(c *cli.Context) (archive.Keys, error) {
	recipients := c.StringSlice("recipient")
	if len(recipients) == 0 {
		return backupKeys(c)
	}
	if c.String("encryption-key-file") != os.Getenv(flags.Variable("encryption-key-file")) {
		return archive.Keys{}, exit.Usagef(c, "give either --encryption-key-file or --recipient, not both")
	}
	keys, err := archive.ParseRecipients(recipients)
	if err != nil {
		return archive.Keys{}, exit.Usagef(c, "--recipient: %s", err)
	}
	return keys, nil
}
