package backups

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// s3Flags returns the flags that say how to reach a backup at s3://.
func s3Flags() []flags.Flag {
	const category = "S3:"
	return []flags.Flag{
		flags.String("s3-endpoint", "`URL` of an S3-compatible server (default: $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL or Amazon S3)").In(category),
		flags.String("s3-region", "`REGION` of the bucket (default: $AWS_REGION, $AWS_DEFAULT_REGION or what the server reports)").In(category),
		flags.String("s3-profile", "`PROFILE` in the AWS credentials file (default: $AWS_ACCESS_KEY_ID if set, otherwise $AWS_PROFILE or default)").
			In(category),
		flags.Bool("s3-use-role", "Get credentials from the IAM role of this instance, container or pod, which contacts its metadata service").
			In(category),
	}
}

var backupKeyFlag = flags.String("encryption-key-file", "`FILE` with the encryption key: 64 hexadecimal digits, as from 'openssl rand -hex 32', or an age identity").
	FromEnv()

var (
	fromFlag    = flags.String("from", "`LOCATION` of the backup or archive: a directory or s3://BUCKET/PREFIX")
	atFlag      = flags.String("at", "`TIME` to restore from an archive: latest, an RFC 3339 time, or an offset from now such as -2h")
	historyFlag = flags.String("history", "`ID` of one of an archive's histories, as 'carillon backup list' shows it")
)

// backupSourceFlags returns the flags that openSource and backupKeys read.
func backupSourceFlags() []flags.Flag {
	return append([]flags.Flag{fromFlag.Required(), historyFlag, backupKeyFlag}, s3Flags()...)
}

// backupLocation reads a flag that names a backup, together with s3Flags.
func backupLocation(c *cli.Context, flag string) (objstore.Location, error) {
	if c.IsSet("s3-profile") && c.Bool("s3-use-role") {
		return nil, exit.Usagef(c, "give either --s3-profile or --s3-use-role, not both")
	}
	location, err := objstore.ParseLocation(c.String(flag), objstore.S3Options{
		Endpoint: c.String("s3-endpoint"),
		Region:   cmp.Or(c.String("s3-region"), os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		Profile:  c.String("s3-profile"),
		UseRole:  c.Bool("s3-use-role"),
		Warn:     output.NoticesOf(c).Warnf,
	})
	if err != nil {
		return nil, exit.Usagef(c, "--%s: %s", flag, err)
	}
	return location, nil
}

// backupKeys loads the key file of a backup, if there is one.
func backupKeys(c *cli.Context) (keys archive.Keys, err error) {
	if path := c.String("encryption-key-file"); path != "" {
		keys, err = archive.LoadKeyFile(path)
		if errors.Is(err, archive.ErrPublicKey) && c.Command.Name == "create" {
			err = fmt.Errorf("%w; a public key belongs after --recipient", err)
		}
		if err != nil {
			return archive.Keys{}, exit.Usagef(c, "--encryption-key-file: %s", err)
		}
	}
	return keys, nil
}

// openSource opens what --from names, which is either a full backup or a continuous archive.
func openSource(c *cli.Context, keys archive.Keys) (full *archive.Reader, continuous *archive.Continuous, err error) {
	from, err := backupLocation(c, "from")
	if err != nil {
		return nil, nil, err
	}
	full, err = archive.Open(c.Context, from, keys)
	if errors.Is(err, archive.ErrNoBackup) {
		continuous, archiveErr := archive.OpenContinuous(c.Context, from, keys)
		if errors.Is(archiveErr, archive.ErrNoArchive) {
			if id := archive.HistoryAt(c.Context, from); id != "" {
				return nil, nil, exit.Usagef(c, "%s is one history of an archive; give its parent as --from, and add --history %s", from, id)
			}
			return nil, nil, fmt.Errorf("%w or archive.json", err)
		}
		return nil, continuous, archiveErr
	} else if err != nil {
		return nil, nil, err
	}
	for _, flag := range []string{"at", "history"} {
		if c.IsSet(flag) {
			return nil, nil, exit.Usagef(c, "--%s is only for a continuous archive, but %s is a full backup, whose only recovery point is %s",
				flag, from, archive.FormatTime(full.Manifest().Time.UnixMilli()))
		}
	}
	if full.IgnoresKeys() {
		return nil, nil, fmt.Errorf("a key was given, but the backup at %s is neither encrypted nor authenticated; if you created it with "+
			"a key, it has been replaced; otherwise leave out --encryption-key-file and CARILLON_ENCRYPTION_KEY_FILE", from)
	}
	return full, nil, nil
}

// warnIfUnencrypted warns if a key was given for a history that was written without one.
func warnIfUnencrypted(c *cli.Context, catalog *archive.Catalog) {
	isPlain := func(b archive.Base) bool { return b.Encryption == archive.Unencrypted }
	if c.String("encryption-key-file") != "" && slices.ContainsFunc(catalog.Bases, isPlain) {
		output.NoticesOf(c).Warnf("a key was given, but history %s has files that are not encrypted", catalog.History.ID)
	}
}
