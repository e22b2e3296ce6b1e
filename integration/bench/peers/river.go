package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

var riverSettings = map[profile]struct {
	poolSize                    int
	fetchCooldown, pollInterval time.Duration
}{
	// These intervals are those of River's own benchmark.
	largeProcess: {64, 2 * time.Millisecond, 20 * time.Millisecond},
	// The default cooldown of 100 ms would limit each worker to 100 jobs a second.
	fleetProcess: {3, 20 * time.Millisecond, time.Second},
}

func startRiver(ctx context.Context, group *servers) (dialer, error) {
	addresses, err := loopbackAddresses(1)
	if err != nil {
		return nil, err
	}
	if err := startPostgreSQL(group, addresses[0]); err != nil {
		return nil, err
	}
	url := "postgres://postgres@" + addresses[0] + "/postgres?sslmode=disable"
	return func(ctx context.Context, p profile) (connection, error) { return dialRiver(ctx, url, p) }, migrateRiver(ctx, url)
}

func startPostgreSQL(group *servers, address string) error {
	group.stopSignal = syscall.SIGQUIT // unlike SIGKILL, it ends the child processes and frees the shared memory
	if err := group.dropRoot(); err != nil {
		return err
	}
	initdb := group.command("initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync")
	if output, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, output)
	}
	host, port, _ := net.SplitHostPort(address)
	return group.start("postgres", "-D", "data", "-h", host, "-p", port, "-k", "", "--max_connections=1000",
		"--shared_buffers=1GB", "--max_wal_size=4GB", "--fsync=on", "--synchronous_commit=on")
}

func migrateRiver(ctx context.Context, url string) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := awaitReady(ctx, pool.Ping); err != nil {
		return err
	}
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	return err
}

type riverConnection struct {
	pool     *pgxpool.Pool
	producer *river.Client[pgx.Tx]
	profile  profile
}

func dialRiver(ctx context.Context, url string, p profile) (connection, error) {
	pool, err := pgxpool.New(ctx, fmt.Sprintf("%s&pool_max_conns=%d", url, riverSettings[p].poolSize))
	if err != nil {
		return nil, err
	}
	producer, err := river.NewClient(riverpgxv5.New(pool), &river.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		pool.Close()
		return nil, err
	}
	return riverConnection{pool, producer, p}, nil
}

type riverArgs struct {
	Payload string `json:"p"`
}

func (riverArgs) Kind() string { return "noop" }

func (c riverConnection) create(ctx context.Context, j job) error {
	_, err := c.producer.Insert(ctx, riverArgs{payload(j.id)}, &river.InsertOpts{ScheduledAt: j.due})
	return err
}

func (c riverConnection) createBatch(ctx context.Context, jobs []job) error {
	items := make([]river.InsertManyParams, len(jobs))
	for i, j := range jobs {
		items[i] = river.InsertManyParams{Args: riverArgs{payload(j.id)}, InsertOpts: &river.InsertOpts{ScheduledAt: j.due}}
	}
	_, err := c.producer.InsertManyFast(ctx, items)
	return err
}

func (c riverConnection) work(ctx context.Context, handle func(string)) error {
	handlers := river.NewWorkers()
	river.AddWorker(handlers, river.WorkFunc(func(_ context.Context, j *river.Job[riverArgs]) error {
		handle(j.Args.Payload)
		return nil
	}))
	worker, err := river.NewClient(riverpgxv5.New(c.pool), &river.Config{
		FetchCooldown:     riverSettings[c.profile].fetchCooldown,
		FetchPollInterval: riverSettings[c.profile].pollInterval,
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: c.profile.slots()}},
		Workers:           handlers,
		Logger:            slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	if err := worker.Start(ctx); err != nil {
		return err
	}
	<-worker.Stopped()
	return nil
}

func (c riverConnection) close() { c.pool.Close() }
