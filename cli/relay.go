package cli

import (
	"log/slog"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/relay"
)

func (p *program) relayCommand() *cli.Command {
	return &cli.Command{
		Name: "relay", Usage: "Deliver a queue's executions to a URL as webhooks",
		Description: "Posts each execution's payload to the URL, signed with the secret. A 2xx status means success, and the\n" +
			"response body becomes the result. 401, 408, 425, 429 and 5xx are retried after the job's backoff or\n" +
			"Retry-After, whichever is longer; 429 and 503 with Retry-After pause all requests. Other 4xx statuses fail\n" +
			"permanently, but a run of 403, 404 or 405 opens the circuit breaker.\n\n" +
			"The first SIGINT or SIGTERM lets requests finish within --grace, and the second aborts them. See\n" +
			"docs/guides/workers.md.",
		Flags: append(relayFlags(), workerFlags(10)...),
		Action: func(c *cli.Context) error {
			if err := checkArguments(c, ""); err != nil {
				return err
			}
			logger, err := newLogger(p.stderr, c.String("log-format"), c.String("log-level"))
			if err != nil {
				return usage(c, "%s", err)
			}
			server, err := p.resolveConnection(c)
			if err != nil {
				return err
			}
			r, err := newRelay(c, logger)
			if err != nil {
				return err
			}
			defer r.Close()
			return p.runWorker(c, server, client.WorkerConfig{Logger: logger, Gate: r.Gate}, r.Handle, r.Collectors()...)
		},
	}
}

// relayFlags returns the flags that newRelay reads.
func relayFlags() []cli.Flag {
	const breaker = "breaker:"
	return []cli.Flag{
		&cli.StringFlag{Name: "url", Usage: "`URL` to post to, https:// or http://"},
		&cli.StringSliceFlag{
			Name: "secret-file", Usage: "`FILE` with the secret that signs requests; repeatable, for secret rotation", DefaultText: "not signed",
		},
		&cli.DurationFlag{Name: "timeout", Value: 30 * time.Second, Usage: "Timeout for each HTTP request, as a `DURATION`"},
		&cli.BoolFlag{Name: "allow-private", Usage: "Allow requests to non-public addresses, such as 127.0.0.1"},
		&cli.IntFlag{Name: "max-redirects", Usage: "Follow at most `N` redirects (only 307 and 308)"},
		&cli.DurationFlag{Name: "max-retry-after", Value: time.Hour, Usage: "Maximum `DURATION` to honour in a Retry-After header"},
		&cli.IntFlag{Name: "breaker-failures", Category: breaker, Value: 5, Usage: "Open the circuit breaker after `N` consecutive failures of the host"},
		&cli.DurationFlag{
			Name: "breaker-pause", Category: breaker, Value: 10 * time.Second, Usage: "`DURATION` that the circuit breaker stays open before one execution probes the host",
		},
	}
}

func newRelay(c *cli.Context, logger *slog.Logger) (*relay.Relay, error) {
	if c.String("url") == "" {
		return nil, usage(c, "--url is missing")
	}
	config := relay.Config{
		URL: c.String("url"), Timeout: c.Duration("timeout"), AllowPrivate: c.Bool("allow-private"),
		MaxRedirects: c.Int("max-redirects"), MaxRetryAfter: c.Duration("max-retry-after"),
		Failures: c.Int("breaker-failures"), Pause: c.Duration("breaker-pause"), Logger: logger,
	}
	for _, name := range c.StringSlice("secret-file") {
		secret, err := relay.ReadSecretFile(name, logger)
		if err != nil {
			return nil, usage(c, "--secret-file: %s", err)
		}
		config.Secrets = append(config.Secrets, secret)
	}
	r, err := relay.New(config)
	if err != nil {
		return nil, usage(c, "--%s", err)
	}
	if len(config.Secrets) == 0 {
		logger.Warn("requests are not signed: see --secret-file")
	}
	return r, nil
}
