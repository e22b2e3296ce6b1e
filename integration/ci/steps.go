package main

import (
	"slices"
	"strings"
)

// A lane is a sequence of steps that run one at a time. The setup runs alone, and then the other two lanes run side by side.
type lane int

const (
	// setup writes the files that other steps read.
	setup lane = iota
	// computing steps keep every core busy.
	computing
	// waiting steps spend most of their time waiting for timers and other processes.
	waiting
)

// A step is one command of .ci/run. One that does not always run is called a suite.
type step struct {
	name    string
	command string
	lane    lane
	always  bool
	// covers lists the directories and files whose change runs a suite again. A change to a file that no step covers, such as the
	// Makefile or go.mod, runs all suites. A step that always runs lists paths only to exempt them from that rule.
	covers []string
}

func (s step) coversFile(name string) bool {
	return slices.ContainsFunc(s.covers, func(path string) bool { return name == path || strings.HasPrefix(name, path+"/") })
}

// These groups of paths include the packages that they import, which a test checks.
var (
	// libraries are the Go packages outside the command line. They import each other, at least in their tests.
	libraries = paths("backup client console control cron fsm internal node notify proto rpc shard store wheel")
	// server is the part of the binary that runs serve, work, relay, notify, outbox, tokens and certs. A suite that runs any other
	// command must add that command's package.
	server = slices.Concat(libraries, paths("cli/cli.go"), commands(`access cell cmd command connection convert events exit flags input
		manifest outbox output relay serve worker`))
	// binary is the server and every command.
	binary = slices.Concat(libraries, paths("cli"))
)

// steps lists the steps of each lane in the order in which they run.
var steps = []step{
	{name: "install tools", command: ".ci/install-tools", lane: setup, always: true},
	{name: "generated code", command: "make check-gen", lane: setup, always: true},
	{name: "compile", command: "make test-binary build-example-node integration/console/node_modules", lane: setup, always: true},

	{name: "Go linters", command: "make lint lint-peers", lane: computing, always: true},
	{name: "other linters", command: "make --keep-going lint-python lint-js lint-deploy lint-ci", lane: computing, always: true},
	{name: "compatibility with the releases", command: "make check-compat", lane: computing, always: true},
	{name: "Go tests", command: "make test", lane: computing, always: true, covers: slices.Concat(binary,
		paths("docs integration packaging deploy/grafana CHANGELOG.md CONTRIBUTING.md SECURITY.md"))},
	{name: "race detector in the libraries", command: "make test-race-libraries", lane: computing,
		covers: slices.Concat(libraries, paths("docs/guides docs/reference docs/security.md docs/operations/runbook.md"), releasedData)},
	{name: "race detector in the commands", command: "make test-race-commands", lane: computing, covers: binary},
	{name: "console in Chromium", command: "make test-console", lane: computing,
		covers: slices.Concat(server, commands("crontab jobfiles"), paths("integration/console integration/nginx"))},

	{name: "TypeScript SDK", command: "make test-ts", lane: waiting,
		covers: slices.Concat(server, paths("typescript integration/nginx docs/guides"))},
	{name: "Python SDK", command: "make test-python test-python-versions", lane: waiting,
		covers: slices.Concat(binary, paths("python README.md docs/guides/python.md docs/guides/django.md docs/guides/durable-steps.md"))},
	{name: "worker scenarios in all SDKs", command: "make test-sdks", lane: waiting,
		covers: slices.Concat(server, commands("executions jobfiles selection"), paths("integration/sdk python typescript"))},
	{name: "examples", command: "make test-examples", lane: waiting,
		covers: slices.Concat(server, jobCommands, paths("examples integration/examples python typescript"))},
	{name: "outbox on PostgreSQL and MySQL", command: "make test-databases", lane: waiting,
		covers: slices.Concat(libraries, releasedData, paths("docs/guides/transactions.md"))},
	{name: "backups on S3", command: "make test-s3", lane: waiting, covers: slices.Concat(binary, paths("integration"))},
	{name: "CLI and Go client behind nginx", command: "make test-nginx", lane: waiting, covers: slices.Concat(binary, paths("integration/nginx"))},
	{name: "Helm chart and Compose file", command: "make test-deploy", lane: waiting,
		covers: slices.Concat(binary, paths("deploy integration/deploy"))},
	{name: "alert rules", command: "make test-alerts", lane: waiting, covers: paths("deploy/prometheus")},
	{name: "comparison with River and NATS", command: "make test-peers", lane: waiting, covers: slices.Concat(server, paths("cli/bench integration/bench"))},
	{name: "demo", command: "make demo", lane: waiting, covers: binary},
}

var (
	releasedData = paths("integration/compat/testdata")
	jobCommands  = commands("executions jobfiles jobs queues selection")
)

func paths(list string) []string { return strings.Fields(list) }

// commands returns the directories of packages of the command line.
func commands(list string) []string {
	var dirs []string
	for name := range strings.FieldsSeq(list) {
		dirs = append(dirs, "cli/internal/"+name)
	}
	return dirs
}
