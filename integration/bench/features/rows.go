//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// caller is an interface that users call, of Carillon or of a peer.
type caller struct {
	name string
	// These are command lines. The program takes an operation and a size, the worker takes its concurrency, and startUp exits once it
	// has loaded the library.
	program, worker, startUp string
	taskPrefix               string
	// backlog is the number of empty jobs that keeps the worker busy for a few seconds.
	backlog int
	// unfinishedInRedis is a Lua expression that counts a peer's unfinished jobs. It is empty for Carillon.
	unfinishedInRedis string
}

var (
	golang = &caller{name: "go", program: "with_go", worker: "with_go work", backlog: 40_000}
	python = &caller{
		name: "python", program: "python with_python.py", worker: "python -m carillon worker with_python:app --concurrency",
		startUp: "python -c __import__('carillon').App()", backlog: 10_000,
	}
	django = &caller{
		name: "django", program: "python with_django.py", worker: "python -m django carillon_worker --concurrency",
		taskPrefix: "shop.tasks.", backlog: 8000,
	}
	node = &caller{
		name: "node", program: "node with_node.mjs", worker: "node with_node.mjs work",
		startUp: "node -e import('@carillon-scheduler/client/node')", backlog: 30_000,
	}
	cli     = &caller{name: "cli", worker: "carillon work --queue default --concurrency", startUp: "carillon version", backlog: 3000}
	rest    = &caller{name: "rest"}
	console = &caller{name: "console"}

	celery = &caller{
		name: "Celery", program: "python with_celery.py", worker: "python -m celery --app with_celery worker --concurrency",
		startUp: "python -c __import__('celery').Celery()", backlog: 2000,
		unfinishedInRedis: "redis.call('LLEN', 'celery') + redis.call('HLEN', 'unacked')",
	}
	bullMQ = &caller{
		name: "BullMQ", program: "node with_bullmq.mjs", worker: "node with_bullmq.mjs work",
		startUp: "node -e import('bullmq')", backlog: node.backlog,
		unfinishedInRedis: "(redis.call('GET', 'bull:default:id') or 0) - redis.call('ZCARD', 'bull:default:completed')",
	}
	plainJSON = &caller{name: "plain JSON", program: python.program}

	sdks     = []*caller{golang, python, django, node}
	coreSDKs = []*caller{golang, python, node}
	workers  = []*caller{golang, python, django, node, cli}
)

// peers maps an interface to the one that it is compared with.
type peers map[*caller]*caller

var (
	bothPeers  = peers{python: celery, django: celery, node: bullMQ}
	onlyBullMQ = peers{node: bullMQ}
)

// row is one feature with one input through one interface.
type row struct {
	feature, input string
	via, peer      *caller
	// isPerJob is whether the figures are for one job rather than for one call.
	isPerJob, isLarge bool
	dataset           *dataset
	run               method
}

func (r row) name() string { return r.feature + "/" + r.input + "/" + r.via.name }

func (r row) unit() string {
	if r.isPerJob {
		return "job"
	}
	return "call"
}

// through returns a copy of r for each interface.
func (r row) through(run method, p peers, callers ...*caller) (rows []row) {
	for _, via := range callers {
		r.run, r.via, r.peer = run, via, p[via]
		rows = append(rows, r)
	}
	return rows
}

// sized returns the rows of a feature for a small and a large input. The format turns a size into the input's name.
func sized(feature, format string, small, large int, rowsOf func(r row, size int) []row) []row {
	return slices.Concat(
		rowsOf(row{feature: feature, input: fmt.Sprintf(format, small)}, small),
		rowsOf(row{feature: feature, input: fmt.Sprintf(format, large), isLarge: true}, large),
	)
}

func allRows(stored int) []row {
	return slices.Concat(
		ensettingsRows(), argumentRows(), workerRows(), resultRows(), scheduleRows(), historyRows(), settingsRows(),
		catalogRows(smallCatalog), catalogRows(stored),
	)
}

func ensettingsRows() []row {
	return slices.Concat(
		row{feature: "import", input: "library"}.through(method(startUp).offline(), bothPeers, python, node, cli),
		sized("enqueue", "%d-bytes", 100, 10_000, func(r row, size int) []row {
			one, text := calls{stores: 1}, strings.Repeat("x", size)
			return slices.Concat(
				r.through(program("enqueue", size, one).after(server), bothPeers, sdks...),
				r.through(direct("POST /v1/jobs", `{"payloadText": "`+text+`"}`, "", one).after(server), nil, rest),
				r.through(direct("carillon jobs create --payload "+text, "", "", one).after(server), nil, cli),
			)
		}),
		sized("enqueue-concurrent", "%d-calls", 10, 200, func(r row, size int) []row {
			r.isPerJob = true
			return r.through(program(r.feature, size, calls{size, size}).after(server), onlyBullMQ, sdks...)
		}),
		sized("enqueue-threads", "%d-threads", 4, 32, func(r row, size int) []row {
			r.isPerJob = true
			return r.through(program(r.feature, size, calls{10 * size, 10 * size}).after(server), bothPeers, python)
		}),
		sized("enqueue-many", "%d-jobs", 10, 1000, func(r row, size int) []row {
			r.isPerJob = true
			batch := `{"items": [` + strings.Repeat(`{"job": `+emptyJob()+"},", size-1) + `{"job": ` + emptyJob() + "}]}"
			return slices.Concat(
				r.through(program(r.feature, size, calls{size, size}).after(server), bothPeers, coreSDKs...),
				r.through(direct("POST /v1/jobs:batchCreate", batch, "", calls{size, size}).after(server), nil, rest),
			)
		}),
		sized("outbox", "%d-jobs", 1, 100, func(r row, size int) []row {
			r.isPerJob = true
			return r.through(outboxEnqueue(size).offline(), nil, sdks...)
		}),
		row{feature: "outbox-relay", input: "backlog", isPerJob: true}.through(method(outboxRelay).after(server), nil, cli),
	)
}

// argumentRows compares typed Python arguments with plain serialization.
func argumentRows() (rows []row) {
	plain := peers{python: plainJSON}
	for _, kind := range []string{"dataclasses", "models"} {
		rows = slices.Concat(rows,
			sized("arguments-send", "%d-"+kind, 10, 1000, func(r row, size int) []row {
				return r.through(func(ctx context.Context, t *trial) (figures, error) {
					operation := "send-" + kind
					if t.via == plainJSON {
						operation = "dump"
					}
					return program(operation, size, calls{}).offline()(ctx, t)
				}, plain, python)
			}),
			sized("arguments-receive", "%d-"+kind, 10, 1000, func(r row, size int) []row {
				r.isPerJob = true
				return r.through(receive(kind, size), plain, python)
			}),
		)
	}
	// This is the part of the cost of receiving that is not for decoding.
	return append(rows, sized("arguments-receive", "%d-as-text", 10, 1000, func(r row, size int) []row {
		r.isPerJob = true
		return r.through(receive("text", size), nil, python)
	})...)
}

func workerRows() []row {
	slots := func(roundTrip time.Duration, isLarge bool) []row {
		r := row{feature: "busy-slots", input: roundTrip.String(), isPerJob: true, isLarge: isLarge}
		return r.through(method(busySlots).after(delayedCluster(roundTrip)), nil, golang, python, node, cli)
	}
	pool := *python
	pool.worker = "python -m carillon worker with_python:app --processes"
	return slices.Concat(
		sized("drain", "%d-slots", 10, 100, func(r row, size int) []row {
			r.isPerJob = true
			return r.through(drain(size).after(server), bothPeers, workers...)
		}),
		row{feature: "drain", input: "2-processes", isPerJob: true}.through(drain(2).after(server), peers{&pool: celery}, &pool),
		slots(time.Millisecond, true),
		slots(5*time.Millisecond, false),
		slots(25*time.Millisecond, true),
	)
}

// resultRows has one caller that waits for the result of each job. The client's CPU time includes the worker's.
func resultRows() []row {
	waited := func(callers []*caller, p peers, flags ...string) func(row, int) []row {
		return func(r row, size int) []row {
			return r.through(program(r.feature, size, calls{}).after(server, worker(flags...)), p, callers...)
		}
	}
	return slices.Concat(
		sized("result", "%d-bytes", 100, 10_000, func(r row, size int) []row {
			text := strings.Repeat("x", size)
			job := taskJob("echo", `{"text": "`+text+`"}`)
			goWorker := func(ctx context.Context, t *trial) error {
				_, err := t.startClient(t.command(ctx, "with_go", "work", "10"))
				return err
			}
			return slices.Concat(
				waited(sdks, peers{python: celery, node: bullMQ})(r, size),
				r.through(direct("POST /v1/jobs?wait=30s&payloadFormat=json", job, text, calls{}).after(server, goWorker), nil, rest),
				r.through(direct("carillon jobs create --wait --raw --payload "+text, "", text, calls{}).after(server, worker("--", "cat")), nil, cli),
			)
		}),
		sized("steps", "%d-steps", 1, 100, waited(coreSDKs, nil)),
		sized("signals", "%d-signals", 1, 20, waited(coreSDKs, nil)),
		sized("workflow", "%d-items", 10, 1000, waited(coreSDKs, nil)),
		sized("logs", "%d-lines", 10, 1000, waited(coreSDKs, nil, "--capture-logs")),
	)
}

func scheduleRows() []row {
	const apply, importJobs = "carillon apply -f jobs.jsonl", "carillon jobs import jobs.jsonl"
	return slices.Concat(
		sized("schedules-new", "%d-jobs", 20, 2000, func(r row, size int) []row {
			return slices.Concat(
				r.through(program(r.feature, size, calls{stores: size + 1}).after(server), nil, sdks...), // One job has the version.
				r.through(once(apply, "", calls{stores: size}).after(server, jobFile(size)), nil, cli),
			)
		}),
		sized("schedules-unchanged", "%d-jobs", 20, 2000, func(r row, size int) []row {
			return slices.Concat(
				r.through(program(r.feature, size, calls{}).after(server), nil, sdks...),
				r.through(direct(apply, "", fmt.Sprint(size, " unchanged"), calls{}).after(server, jobFile(size), executed(importJobs)), nil, cli),
			)
		}),
		sized("jobs-export", "%d-jobs", 20, 2000, func(r row, size int) []row {
			export := direct("carillon jobs export", "", fmt.Sprint("daily-", size-1), calls{})
			return r.through(export.after(server, jobFile(size), executed(importJobs)), nil, cli)
		}),
		sized("jobs-import", "%d-jobs", 20, 20_000, func(r row, size int) []row {
			return r.through(once(importJobs, "", calls{stores: size}).after(server, jobFile(size)), nil, cli)
		}),
	)
}

// read is a call to a node that has a dataset.
type read struct {
	feature          string
	via              *caller
	call, body, want string
}

func (d *dataset) rows(reads ...read) (rows []row) {
	for _, r := range reads {
		run := direct(r.call, r.body, r.want, calls{})
		rows = append(rows, row{feature: r.feature, input: d.name, via: r.via, isLarge: d.isLarge, dataset: d, run: run})
	}
	return rows
}

func historyRows() []row {
	failing := read{feature: "history-failing", via: cli, call: "carillon jobs history report --failing"}
	latest := read{feature: "history", via: cli, call: "carillon jobs history report", want: "succeeded"}
	all := read{feature: "history-all", via: cli, call: "carillon jobs history report --limit 0", want: "succeeded"}
	return slices.Concat(
		history(1000, 0, false).rows(latest, all, failing),
		history(1000, 30_000, true).rows(latest, all),
		history(2500, 0, true).rows(failing),
		history(5000, 0, true).rows(failing),
		history(10_000, 0, true).rows(failing),
	)
}

func settingsRows() []row {
	update := read{"queue-update", rest, "PATCH /v1/queues/n0", `{"concurrency": {n}}`, "n0"}
	command := read{"queue-update", cli, "carillon queues update n1 --concurrency {n}", "", "n1"}
	create := read{"queue-create", rest, "POST /v1/queues", `{"name": "new{n}"}`, "new"}
	tenant := read{"tenant-update", rest, "PATCH /v1/tenants/n0", `{"maxPendingJobs": {n}}`, "n0"}
	return slices.Concat(
		settings("queues", 10).rows(update, command),
		settings("queues", 1000).rows(update, command, create),
		settings("queues", 5000).rows(update, command, create),
		settings("tenants", 10).rows(tenant),
		settings("tenants", 1000).rows(tenant),
	)
}

// consolePages has the name, the path and a part of the content of each page.
var consolePages = [][3]string{
	{"overview", "", "Overview"},
	{"jobs", "jobs", "job?"},
	{"jobs-no-match", "jobs?label=team=none", ""},
	{"executions", "executions", "execution?"},
	{"executions-dead", "executions?state=dead", "dead-"},
	{"executions-no-match", "executions?label=team=none", ""},
	{"search", "search?q=later-5", "later-5"},
	{"job", "job?id=daily-1", "daily-1"},
	{"execution", "execution?id={execution}", "logged"},
	{"upcoming", "upcoming?horizon=7d", "Upcoming"},
	{"dead-letters", "dead-letters", "refused"},
	{"tasks", "tasks", "empty"},
	{"queues", "queues", "mail"},
	{"queue", "queue?name=mail", "mail"},
	{"workers", "workers", "Workers"},
	{"cluster", "cluster", "n1"},
}

func catalogRows(total int) []row {
	d := catalog(total)
	reads := []read{
		{"list-jobs", rest, "GET /v1/jobs?newestFirst=true&withLastRun=true", "", "daily-"},
		{"list-jobs", cli, "carillon jobs list", "", "active"},
		{"list-recurring", cli, "carillon jobs list --recurring", "", "daily-"},
		{"list-executions", rest, "GET /v1/executions?newestFirst=true", "", "executions"},
		{"list-executions", cli, "carillon executions list", "", "default"},
		{"list-dead-letters", cli, "carillon dead-letters list", "", "dead-"},
		{"group-dead-letters", rest, "GET /v1/dead-letters/groups", "", "refused"},
		{"group-dead-letters", cli, "carillon dead-letters groups", "", "refused"},
		{"export-dead-letters", cli, "carillon dead-letters export", "", "dead-0"},
		{"read-logs", rest, "GET /v1/executions/{execution}/logs", "", "a line"},
		{"read-logs", cli, "carillon executions logs {execution}", "", "a line"},
	}
	for _, page := range consolePages {
		reads = append(reads, read{"page-" + page[0], console, "GET /console/" + page[1], "", page[2]})
	}
	list := row{feature: "list-all-recurring", input: d.name, isPerJob: true, isLarge: d.isLarge, dataset: d}
	// A requeue changes the dataset, so each run has its own copy.
	requeue := row{feature: "requeue-dead-letters", input: d.name, isLarge: d.isLarge}
	load := func(ctx context.Context, t *trial) error { return d.prepare(ctx, t.servers) }
	return slices.Concat(
		d.rows(reads...),
		list.through(program("list", total/10, calls{jobs: total / 10}), nil, coreSDKs...),
		requeue.through(once("carillon dead-letters requeue --all", fmt.Sprint(total/20), calls{}).after(load), nil, cli),
	)
}
