package integration

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
)

const (
	// transferEnv holds a transferConfig. It makes the test binary a producer or worker of the transfer drill.
	transferEnv       = "TRANSFER_DRILL_PROCESS"
	transferAccounts  = 50
	transferProducers = 2
	// transferRound is the least time over which the producers spread a round, so that the kills hit work in progress.
	transferRound = time.Second

	// The processes report events by creating files, whose names begin with these words.
	rolledBackMarker = "rolled-back"
	crashMarker      = "crash"
	repeatMarker     = "repeat"
)

type transferConfig struct {
	Role, URL, Addrs, Dir string
	Index, PerRound       int
	Seed                  uint64
	WithOnce              bool
}

// transfer is a job's payload. Token differs for every transaction, so one that was rolled back cannot pass for its repetition.
type transfer struct {
	Number, Source, Target, Amount int
	Token                          int64
}

// transferProcess is a producer or a worker. It exits on any error, and the drill starts it again.
type transferProcess struct {
	transferConfig
	db   *sql.DB
	jobs *sqljobs.Jobs
}

func runTransferProcess(text string) error {
	var p transferProcess
	if err := json.Unmarshal([]byte(text), &p.transferConfig); err != nil {
		return err
	}
	db, kind, err := dburl.Open(p.URL)
	if err != nil {
		return err
	}
	db.SetMaxIdleConns(8)
	p.db, p.jobs = db, sqljobs.New(sqljobs.Dialect(kind))
	if p.Role == "producer" {
		return p.produce()
	}
	api, err := client.New(p.Addrs)
	if err != nil {
		return err
	}
	return client.NewWorker(api, client.WorkerConfig{Queues: []string{"transfers"}, Concurrency: 8}, p.handle).Run(context.Background())
}

// produce commits this producer's share of the numbers below the drill's goal. Every tenth transfer is first rolled back.
func (p *transferProcess) produce() error {
	var next, goal int
	if err := p.db.QueryRow("SELECT COUNT(*) * $1 + $2 FROM transfers WHERE number % $1 = $2", transferProducers, p.Index).Scan(&next); err != nil {
		return err
	}
	for ; ; next += transferProducers {
		for ; next >= goal; time.Sleep(20 * time.Millisecond) {
			if err := p.db.QueryRow("SELECT transfers FROM goal").Scan(&goal); err != nil {
				return err
			}
		}
		if next%10 == 0 {
			if err := p.request(next, (*sql.Tx).Rollback); err != nil {
				return err
			}
			p.mark(rolledBackMarker, next)
		}
		if err := p.request(next, (*sql.Tx).Commit); err != nil {
			return err
		}
		time.Sleep(transferRound * transferProducers / time.Duration(p.PerRound))
	}
}

// request stores a transfer and its job in one transaction, which it ends with end.
func (p *transferProcess) request(number int, end func(*sql.Tx) error) error {
	random := rand.New(rand.NewPCG(p.Seed, uint64(number)))
	t := transfer{Number: number, Source: random.IntN(transferAccounts), Amount: 1 + random.IntN(1000), Token: rand.Int64()}
	t.Target = (t.Source + 1 + random.IntN(transferAccounts-1)) % transferAccounts
	payload, err := json.Marshal(t)
	if err != nil {
		return err
	}
	tx, err := p.db.Begin()
	if err != nil {
		return err
	}
	retry := &client.RetryPolicy{MaxAttempts: 1000, MaxLost: 20, FirstDelay: durationpb.New(100 * time.Millisecond), FactorThousandths: 1000}
	if err := p.jobs.Enqueue(context.Background(), tx, client.Job{Queue: "transfers", Payload: payload, Lease: 2 * time.Second, Retry: retry}); err != nil {
		return err
	}
	if _, err := tx.Exec("INSERT INTO transfers VALUES ($1, $2, $3, $4, $5)", t.Number, t.Token, t.Source, t.Target, t.Amount); err != nil {
		return err
	}
	return end(tx)
}

func (p *transferProcess) handle(ctx context.Context, e *client.Execution) (result []byte, err error) {
	var t transfer
	if err := json.Unmarshal(e.Payload, &t); err != nil {
		return nil, err
	}
	isRepeat := true
	apply := func(tx *sql.Tx) ([]byte, error) {
		isRepeat = false
		return nil, t.apply(ctx, tx)
	}
	if p.WithOnce {
		result, err = p.jobs.Once(ctx, p.db, e, apply)
	} else {
		result, err = p.withoutOnce(ctx, apply)
	}
	switch {
	case err != nil:
	case isRepeat:
		p.mark(repeatMarker, t.Number)
	case t.Number%p.PerRound == p.PerRound/2 && p.mark(crashMarker, t.Number):
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
	return result, err
}

func (p *transferProcess) withoutOnce(ctx context.Context, f func(*sql.Tx) ([]byte, error)) ([]byte, error) {
	tx, err := p.db.BeginTx(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer tx.Rollback()
	result, err := f(tx)
	if err != nil {
		return nil, err
	}
	return result, tx.Commit()
}

// apply updates the account with the lower id first, which avoids deadlocks.
func (t transfer) apply(ctx context.Context, tx *sql.Tx) error {
	changes := map[int]int{t.Source: -t.Amount, t.Target: t.Amount}
	for _, account := range []int{min(t.Source, t.Target), max(t.Source, t.Target)} {
		if _, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + $1 WHERE id = $2", changes[account], account); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, "INSERT INTO applied VALUES ($1)", t.Token)
	return err
}

// mark records an event, and reports whether it is the first of its kind for the transfer.
func (p *transferProcess) mark(kind string, number int) bool {
	file, err := os.OpenFile(filepath.Join(p.Dir, fmt.Sprint(kind, "-", number)), os.O_CREATE|os.O_EXCL, 0o600)
	return err == nil && file.Close() == nil
}
