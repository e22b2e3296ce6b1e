package integration

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The transfer drill moves money between accounts through the outbox and Once. Two producers, two relays, two workers and three
// nodes are separate processes, and each round kills one of every kind with SIGKILL. Besides, once in every round a worker kills itself
// between its commit and its report. By default the drill makes 300 transfers on SQLite; with CARILLON_DRILL, 10,000 on PostgreSQL.

func TestDrillTransfersAreAppliedExactlyOnce(t *testing.T) {
	parallel(t)
	if got := runTransferDrill(t, true); got != (transferFaults{}) {
		t.Errorf("with Once, the books are wrong: %+v", got)
	}
}

func TestDrillTransfersAreRepeatedWithoutOnce(t *testing.T) {
	parallel(t)
	got := runTransferDrill(t, false)
	if got.Repeated == 0 || got.WrongBalances == 0 {
		t.Errorf("without Once, the drill must find repeated transfers and wrong balances: %+v", got)
	}
	if got.Missing+got.Uncommitted+got.SurplusJobs != 0 {
		t.Errorf("the outbox must be correct even without Once: %+v", got)
	}
}

// transferFaults counts what is wrong at the end of a drill.
type transferFaults struct {
	// Missing and Repeated count committed transfers. Uncommitted counts applied ones that were rolled back or interrupted.
	Missing, Repeated, Uncommitted int
	WrongBalances, SurplusJobs     int
}

// transferDrill is the database and the processes of a drill.
type transferDrill struct {
	*fleet
	db     *sql.DB
	config transferConfig
	// processes holds the producers, relays and workers by role.
	processes map[string][]*restarted
	kills     map[string]int
}

func runTransferDrill(t *testing.T, withOnce bool) transferFaults {
	kind, rounds, perRound := dburl.SQLite, 3, 100
	if drillLength(t) > 0 {
		kind, rounds, perRound = dburl.PostgreSQL, 25, 400
	}
	random := rand.New(rand.NewPCG(drillSeed(t), 0))
	d := startTransferDrill(t, kind, transferConfig{Seed: random.Uint64(), PerRound: perRound, WithOnce: withOnce})
	for round := 1; round <= rounds; round++ {
		d.exec(fmt.Sprint("UPDATE goal SET transfers = ", round*perRound))
		d.killOneOfEach(random)
		d.await("the round's transfers are committed", func() bool { return d.count("transfers") == round*perRound })
		d.await("the workers are at most one round behind", func() bool { return d.count("applied") >= (round-1)*perRound })
	}
	d.await("every transfer is applied", func() bool { return d.audit().Missing == 0 })
	d.await("the outbox is empty", func() bool { return d.count("carillon_outbox") == 0 })
	var executions []*carillonv1.Execution
	d.nodes[0].awaitStatus("every shard is whole", whole)
	d.await("all executions have succeeded", func() bool {
		executions = d.nodes[0].list(&carillonv1.ListExecutionsRequest{PageSize: 1000})
		return !slices.ContainsFunc(executions, func(e *carillonv1.Execution) bool {
			return e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		})
	})
	d.verify()

	faults := d.audit()
	faults.SurplusJobs = len(executions) - rounds*perRound
	t.Logf("%s: %d transfers committed, %d rolled back on purpose, %d applied; %+v",
		kind, d.count("transfers"), d.markers(rolledBackMarker), d.count("applied"), faults)
	t.Logf("random kills: %v; workers killed after their commit: %d; executions that Once kept from repeating: %d",
		d.kills, d.markers(crashMarker), d.markers(repeatMarker))
	if d.markers(crashMarker) == 0 || d.markers(rolledBackMarker) == 0 || withOnce && d.markers(repeatMarker) == 0 {
		t.Error("the drill needs rollbacks, kills after a commit and repeated deliveries to prove anything")
	}
	return faults
}

func startTransferDrill(t *testing.T, kind string, config transferConfig) *transferDrill {
	d := &transferDrill{fleet: startFleet(t, 3, "--shards", "2"), processes: map[string][]*restarted{}, kills: map[string]int{}}
	d.nodes[0].awaitStatus("every shard is whole", whole)
	d.db, config.URL = testdb.New(t, kind)
	config.Dir, config.Addrs = t.TempDir(), strings.Join([]string{d.nodes[0].addr, d.nodes[1].addr, d.nodes[2].addr}, ",")
	d.config = config
	d.exec(sqljobs.New(sqljobs.Dialect(kind)).Schema()...)
	d.exec("CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance BIGINT NOT NULL)",
		"CREATE TABLE transfers (number INTEGER PRIMARY KEY, token BIGINT NOT NULL UNIQUE, source INTEGER, target INTEGER, amount INTEGER)",
		"CREATE TABLE applied (token BIGINT NOT NULL)", "CREATE INDEX applied_token ON applied (token)",
		"CREATE TABLE goal (transfers INTEGER)", "INSERT INTO goal VALUES (0)")
	for id := range transferAccounts {
		d.exec(fmt.Sprintf("INSERT INTO accounts VALUES (%d, 0)", id))
	}
	for config.Index = range transferProducers {
		for _, config.Role = range []string{"producer", "worker"} {
			text, err := json.Marshal(config)
			if err != nil {
				t.Fatal(err)
			}
			d.processes[config.Role] = append(d.processes[config.Role], keepRunning(t, transferEnv+"="+string(text), os.Args[0]))
		}
		d.processes["relay"] = append(d.processes["relay"], keepRunning(t, "CARILLON_DATABASE_URL="+config.URL,
			binary(t), "outbox", "run", "--addr", config.Addrs, "--claim-timeout", "4s"))
	}
	return d
}

// killOneOfEach kills in a random order and at random times, and returns when the node is back.
func (d *transferDrill) killOneOfEach(random *rand.Rand) {
	node, roles := d.nodes[random.IntN(len(d.nodes))], []string{"producer", "relay", "worker", "node"}
	for _, i := range random.Perm(len(roles)) {
		time.Sleep(time.Duration(random.Int64N(int64(transferRound / 4))))
		if d.kills[roles[i]]++; roles[i] == "node" {
			node.kill()
		} else {
			d.processes[roles[i]][random.IntN(transferProducers)].kill()
		}
	}
	node.start()
}

// audit compares the applied transfers and the balances with the committed transfers.
func (d *transferDrill) audit() transferFaults {
	return transferFaults{
		Missing:     d.count("transfers t WHERE NOT EXISTS (SELECT 1 FROM applied a WHERE a.token = t.token)"),
		Uncommitted: d.count("applied a WHERE NOT EXISTS (SELECT 1 FROM transfers t WHERE a.token = t.token)"),
		Repeated:    d.count("(SELECT token FROM applied GROUP BY token HAVING COUNT(*) > 1) repeated"),
		WrongBalances: d.count(`accounts a WHERE balance <>
			(SELECT COALESCE(SUM(amount), 0) FROM transfers WHERE target = a.id) - (SELECT COALESCE(SUM(amount), 0) FROM transfers WHERE source = a.id)`),
	}
}

func (d *transferDrill) exec(statements ...string) {
	d.t.Helper()
	for _, statement := range statements {
		if _, err := d.db.Exec(statement); err != nil {
			d.t.Fatalf("%s: %v", statement, err)
		}
	}
}

func (d *transferDrill) count(from string) (n int) {
	d.t.Helper()
	if err := d.db.QueryRow("SELECT COUNT(*) FROM " + from).Scan(&n); err != nil {
		d.t.Fatal(err)
	}
	return n
}

func (d *transferDrill) markers(kind string) int {
	names, _ := filepath.Glob(filepath.Join(d.config.Dir, kind+"-*")) // the pattern is valid
	return len(names)
}

// await shows the output of the processes if it fails.
func (d *transferDrill) await(what string, done func() bool) {
	d.t.Helper()
	if poll(done) {
		return
	}
	for role, processes := range d.processes {
		for _, p := range processes {
			d.t.Logf("%s:\n%s", role, p.log.Tail(4000))
		}
	}
	d.t.Fatalf("timed out waiting until %s; %+v", what, d.audit())
}

// restarted is a process that starts again whenever it ends.
type restarted struct {
	log launch.Log

	mu      sync.Mutex
	process *os.Process // guarded by mu
}

// keepRunning runs a program with an additional environment variable until the test ends.
func keepRunning(t *testing.T, variable, program string, args ...string) *restarted {
	r := new(restarted)
	var supervisor sync.WaitGroup
	t.Cleanup(supervisor.Wait)
	r.mu.Lock() // held while no process runs, so that every kill hits one
	supervisor.Go(func() {
		defer r.mu.Unlock()
		for ; t.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			cmd := exec.CommandContext(t.Context(), program, args...)
			cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Environ(), variable), &r.log, &r.log
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			if err := cmd.Start(); err != nil {
				if t.Context().Err() == nil {
					t.Error(err)
				}
				return
			}
			r.process = cmd.Process
			r.mu.Unlock()
			_ = cmd.Wait() // it was killed, or has logged its error
			r.mu.Lock()
		}
	})
	return r
}

func (r *restarted) kill() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.process != nil {
		_ = r.process.Kill()
	}
}
