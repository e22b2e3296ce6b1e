// Package outbox implements the outbox commands, which work on an application's database. Package cli mounts it. The commands wait
// for the goroutines that they start.
package outbox

import (
	"database/sql"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	// urlVariable has no flag, because other users can read a command line.
	urlVariable = "CARILLON_DATABASE_URL"
	maxURLBytes = 16 << 10
)

var urlFileFlag = flags.String("database-url-file", "`FILE` with the database's URL: postgres://..., mysql://... or sqlite:PATH").
	DefaultText("the URL in $" + urlVariable)

// Command declares the outbox command.
func Command(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "outbox", Usage: "Create jobs from an outbox table in your database",
		Description: "An application inserts a job into the table carillon_outbox in its own transaction, and a relay creates the job\n" +
			"once that has committed. See docs/guides/transactions.md.",
		Examples: `# Relay committed rows until stopped.
			carillon outbox run --database-url-file db.url`,
		Subcommands: []*cmd.Command{
			{
				Name: "schema", Usage: "Print the SQL that creates the tables",
				Examples: `# Print the tables for a migration.
					carillon outbox schema --database postgresql`,
				Flags:  []flags.Flag{flags.String("database", "`KIND` of database: postgresql, mysql or sqlite").Required()},
				Action: cmd.Offline(printSchema),
			},
			runCommand(dial), listCommand(), retryCommand(), discardCommand(),
		},
	}
}

func printSchema(c *cli.Context, print *output.Printer) error {
	dialect := sqljobs.Dialect(c.String("database"))
	if dialect == "postgres" { // as in its URLs
		dialect = sqljobs.PostgreSQL
	}
	if !dialect.IsValid() {
		return exit.Usagef(c, "--database must be postgresql, mysql or sqlite") // the value is not quoted, as it may be a URL
	}
	statements := sqljobs.New(dialect).Schema()
	if print.JSON {
		return print.Report(map[string][]string{"statements": statements})
	}
	_, err := fmt.Fprintf(print.Out, "%s;\n", strings.Join(statements, ";\n\n"))
	return err
}

// openDatabase opens the database that the command line selects. The caller closes it.
func openDatabase(c *cli.Context) (*sql.DB, *sqljobs.Jobs, error) {
	url := os.Getenv(urlVariable)
	switch name := c.String(urlFileFlag.Name); {
	case strings.Contains(name, "://"):
		return nil, nil, exit.Usagef(c, "--database-url-file takes the name of a file; put the URL in a file, or in $%s", urlVariable)
	case name != "":
		content, err := usertext.ReadFile(name, maxURLBytes)
		if err != nil {
			return nil, nil, exit.Usagef(c, "--database-url-file: %s", err)
		}
		url = string(content)
	case url == "":
		return nil, nil, exit.Usagef(c, "--database-url-file is missing, and $%s is not set", urlVariable)
	}
	url, err := extractURL(url)
	if err != nil {
		return nil, nil, exit.Usagef(c, "%s", err)
	}
	file := c.String(urlFileFlag.Name)
	db, kind, err := dburl.OpenRenewable(url, func() (string, error) { return rereadURL(file, url) })
	if err != nil {
		return nil, nil, exit.Usagef(c, "%s", err)
	}
	db.SetMaxIdleConns(5) // a relay's four batches and a scrape
	return db, sqljobs.New(sqljobs.Dialect(kind)), nil
}

// rereadURL returns the URL that a file has now, or first if that came from a pipe or a variable.
func rereadURL(file, first string) (string, error) {
	if !connection.IsRegularFile(file) {
		return first, nil
	}
	content, err := usertext.ReadFile(file, maxURLBytes)
	if err != nil {
		return "", err
	}
	return extractURL(string(content))
}
