package cli

import (
	"cmp"
	"context"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/archive"
	"github.com/carillon-scheduler/carillon/internal/backup"
)

// s3Flags returns the flags that say how to reach a backup at s3://.
func s3Flags() []cli.Flag {
	const category = "S3:"
	return []cli.Flag{
		&cli.StringFlag{
			Name: "s3-endpoint", Category: category,
			Usage: "`URL` of an S3-compatible server (default: $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL or Amazon S3)",
		},
		&cli.StringFlag{
			Name: "s3-region", Category: category,
			Usage: "`REGION` of the bucket (default: $AWS_REGION, $AWS_DEFAULT_REGION or what the server reports)",
		},
		&cli.StringFlag{
			Name: "s3-profile", Category: category,
			Usage: "`PROFILE` in the AWS credentials file (default: $AWS_ACCESS_KEY_ID if set, otherwise $AWS_PROFILE or default)",
		},
		&cli.BoolFlag{
			Name: "s3-use-role", Category: category,
			Usage: "Get credentials from the IAM role of this instance, container or pod, which contacts its metadata service",
		},
	}
}

func backupKeyFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "encryption-key-file", EnvVars: []string{variableOf("encryption-key-file")},
		Usage: "`FILE` with the encryption key: 64 hexadecimal digits, as from 'openssl rand -hex 32', or an age identity",
	}
}

// backupSourceFlags returns the flags that openBackup reads.
func backupSourceFlags() []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "from", Required: true, Usage: "`LOCATION` of the backup: a directory or s3://BUCKET/PREFIX"},
		backupKeyFlag(),
	}, s3Flags()...)
}

// backupLocation reads a flag that names a backup, together with s3Flags.
func backupLocation(c *cli.Context, flag string, warn func(string, ...any)) (archive.Location, error) {
	if c.IsSet("s3-profile") && c.Bool("s3-use-role") {
		return nil, usage(c, "give either --s3-profile or --s3-use-role, not both")
	}
	location, err := archive.ParseLocation(c.String(flag), archive.S3Options{
		Endpoint: c.String("s3-endpoint"),
		Region:   cmp.Or(c.String("s3-region"), os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		Profile:  c.String("s3-profile"),
		UseRole:  c.Bool("s3-use-role"),
		Warn:     warn,
	})
	if err != nil {
		return nil, usage(c, "--%s: %s", flag, err)
	}
	return location, nil
}

// backupKeys loads the key file of a backup, if there is one. A command that also uses --encryption-key-file for a data directory
// can define --backup-key-file, which takes precedence.
func backupKeys(c *cli.Context) (archive.Keys, error) {
	for _, flag := range []string{"backup-key-file", "encryption-key-file"} {
		if path := c.String(flag); path != "" {
			keys, err := archive.LoadKeyFile(path)
			if err != nil {
				return archive.Keys{}, usage(c, "--%s: %s", flag, err)
			}
			return keys, nil
		}
	}
	return archive.Keys{}, nil
}

// openArchive reads the manifest of the backup that backupSourceFlags name.
func openArchive(ctx context.Context, c *cli.Context, keys archive.Keys, warn func(string, ...any)) (*archive.Reader, error) {
	from, err := backupLocation(c, "from", warn)
	if err != nil {
		return nil, err
	}
	reader, err := archive.Open(ctx, from, keys)
	if err == nil && reader.IgnoresKeys() {
		warn("a key was given, but the backup at %s is neither encrypted nor authenticated; "+
			"if you created it with a key, it has been replaced", from)
	}
	return reader, err
}

// openBackup opens the backup that backupSourceFlags name, and checks that it is complete and that the key decrypts it.
func openBackup(ctx context.Context, c *cli.Context, warn func(string, ...any)) (backup.Source, error) {
	keys, err := backupKeys(c)
	if err != nil {
		return nil, err
	}
	reader, err := openArchive(ctx, c, keys, warn)
	if err != nil {
		return nil, err
	}
	if err := reader.CheckKey(ctx); err != nil {
		return nil, err
	}
	return reader, nil
}
