package serve

import (
	"errors"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestArchiveSettingsNeedALocation(t *testing.T) {
	check := func(flags, want string) {
		t.Helper()
		err := parseServe(t, flags, func(c *cli.Context) error { _, err := archiveConfig(c); return err })
		var usage *exit.UsageError
		if want == "" && err != nil || want != "" && (!errors.As(err, &usage) || !strings.Contains(usage.Text, want)) {
			t.Errorf("serve %s: got %v, want %q", flags, err, want)
		}
	}
	for _, flag := range []string{
		"--archive-recipient age1", "--archive-retention 168h", "--archive-every 1s", "--archive-base-every 1h", "--archive-log-bytes 1GiB",
		"--archive-s3-endpoint e", "--archive-s3-region r", "--archive-s3-profile p", "--archive-s3-use-role",
	} {
		check(flag, strings.Fields(flag)[0]+" needs --archive-to")
		check(flag+" --archive-to a", "")
	}
	check("", "")
	check("--archive-recipient= --archive-s3-region= --archive-s3-use-role=false", "")
	check(configFile(t, "archive-retention: 14d"), "archive-retention is set by carillon.yaml:1")
	t.Setenv("CARILLON_ARCHIVE_RECIPIENT", "age1")
	check("", "archive-recipient is set by CARILLON_ARCHIVE_RECIPIENT")
}
