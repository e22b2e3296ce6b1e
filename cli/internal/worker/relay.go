package worker

import (
	"log/slog"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/relay"
	"github.com/carillon-scheduler/carillon/client"
)

// RelayCommand declares the relay command.
func RelayCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "relay", Usage: "Deliver a queue's executions to a URL as webhooks",
		Description: "Posts each execution's payload to the URL, signed with the secret. A 2xx status means success, and the\n" +
			"response body becomes the result. 401, 408, 425, 429 and 5xx are retried after the job's backoff or\n" +
			"Retry-After, whichever is longer; 429 and 503 with Retry-After pause all requests. Other 4xx statuses fail\n" +
			"permanently, but a run of 403, 404 or 405 opens the circuit breaker.\n\n" +
			"The first SIGINT, SIGTERM or SIGHUP lets requests finish within --grace, and the second aborts them. See\n" +
			"docs/guides/workers.md.",
		Examples: `# Post the executions of the hooks queue as signed webhooks.
			carillon relay --queue hooks --url https://example.com/hook --secret-file hook.secret --detect-json`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "queue url secret-file concurrency timeout"},
			{Heading: "requests:", Names: "allow-private detect-json max-redirects max-retry-after"},
		},
		Flags: slices.Concat(RelayFlags(), []flags.Flag{
			flags.Bool("detect-json", "Send JSON payloads of jobs without a content type as application/json, not application/octet-stream"),
		}, workerFlags(10)),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			logger, err := flags.NewLogger(c)
			if err != nil {
				return err
			}
			server, err := connection.Resolve(c)
			if err != nil {
				return err
			}
			r, err := NewRelay(c, logger)
			if err != nil {
				return err
			}
			defer r.Close()
			return runUntilSignals(c, dial, server, client.WorkerConfig{Logger: logger, Gate: r.Gate}, r.Handle, r.Collectors()...)
		}),
	}
}

// RelayFlags returns the flags that NewRelay reads.
func RelayFlags() []flags.Flag {
	const breaker = "breaker:"
	return []flags.Flag{
		flags.String("url", "`URL` to post to, https:// or http://"),
		flags.Strings("secret-file", "`FILE` with the secret that signs requests; repeatable, for secret rotation").DefaultText("not signed"),
		flags.Duration("timeout", "Timeout for each HTTP request, as a `DURATION`").Default(30 * time.Second),
		flags.Bool("allow-private", "Allow requests to non-public addresses, such as 127.0.0.1"),
		flags.Int("max-redirects", "Follow at most `N` redirects (only 307 and 308)"),
		flags.Duration("max-retry-after", "Maximum `DURATION` to honour in a Retry-After header").Default(time.Hour),
		flags.Int("breaker-failures", "Open the circuit breaker after `N` consecutive failures of the host").Default(5).In(breaker),
		flags.Duration("breaker-pause", "`DURATION` that the circuit breaker stays open before one execution probes the host").
			Default(10 * time.Second).In(breaker),
	}
}

// NewRelay returns the relay that RelayFlags describe. The caller closes it.
func NewRelay(c *cli.Context, logger *slog.Logger) (*relay.Relay, error) {
	return newRelay(c, c.StringSlice("secret-file"), logger)
}

func newRelay(c *cli.Context, secretFiles []string, logger *slog.Logger) (*relay.Relay, error) {
	if c.String("url") == "" {
		return nil, exit.Usagef(c, "--url is missing")
	}
	config := relay.Config{
		URL: c.String("url"), Timeout: c.Duration("timeout"), AllowPrivate: c.Bool("allow-private"), DetectJSON: c.Bool("detect-json"),
		MaxRedirects: c.Int("max-redirects"), MaxRetryAfter: c.Duration("max-retry-after"),
		Failures: c.Int("breaker-failures"), Pause: c.Duration("breaker-pause"), SecretFiles: secretFiles, Logger: logger,
	}
	r, err := relay.New(config)
	if err != nil {
		return nil, exit.Usagef(c, "--%s", err)
	}
	if len(secretFiles) == 0 {
		logger.Warn("requests are not signed: see --secret-file")
	}
	return r, nil
}
