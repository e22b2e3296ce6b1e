package integration

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestCronMailsRefusedEditsAndTheCommandsThatItStops(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	smtpAddr, messages := startMailbox(t)
	expect := func(parts ...string) {
		t.Helper()
		await(t, "a message arrives", func() bool { return len(messages) > 0 })
		got := <-messages
		for _, part := range append(parts, "[ada@example.org bob@example.org]\nFrom: <cron@example.org>") {
			if !strings.Contains(got, part) {
				t.Errorf("%q is missing from:\n%s", part, got)
			}
		}
	}
	const command = "echo started >&2; sleep 3600"
	const good = "MAILTO=ada@example.org bob@example.org\nMAILFROM=cron@example.org\n0 0 29 2 * " + command + "\n"
	file := s.save("crontab", good)
	cron := s.startCron(s.cronCommand("--data", s.dir, "--listen", s.addr, "--smtp-addr", smtpAddr, "--grace", "0s", file))
	s.save("crontab", good+"61 * * * * /bin/true\n")
	expect("was refused", file+":4: ", "61")
	cron.signal(syscall.SIGHUP)
	await(t, "the edit is refused again", func() bool { return strings.Count(cron.log.String(), "was not reloaded") == 2 })

	s.startLine(command)
	cron.prints("line=started")
	if cron.stopsCleanly(); len(messages) != 1 {
		t.Fatalf("%d messages have arrived at the exit", len(messages))
	}
	expect("Job "+command+" failed", "Command: "+command, "Line: "+file+":3", "Host: ")
}

func TestCronShowsUndeliverableMailAsADeadLetter(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	smtpAddr, _ := startMailbox(t)
	cron := s.host("crontab", "MAILTO=unknown@example.org\n@daily exit 1\n", "--source", "shared", "--smtp-addr", smtpAddr)
	s.startLine("exit 1")
	cron.prints("notification will be sent again")
	s.advance(time.Second)
	s.awaitExecutions(carillonv1.ExecutionState_EXECUTION_STATE_DEAD, 2)
	if _, page := s.get("/console/dead-letters"); !strings.Contains(page, "a notification could not be delivered") {
		t.Errorf("the console shows:\n%s", page)
	}
	cron.stopsCleanly()
}

func TestCronMailsTheRefusalOfADirectorysFileToItsLastMailto(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	smtpAddr, messages := startMailbox(t)
	dir := filepath.Join(s.out, "tabs")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	start := func() *programWorker {
		return s.startCron(s.cronCommand("--addr", s.addr, "--source", "dir", "--smtp-addr", smtpAddr, dir))
	}
	expect := func(position string) {
		t.Helper()
		await(t, "a message arrives", func() bool { return len(messages) > 0 })
		if got := <-messages; !strings.Contains(got, "[ada@example.org]") || !strings.Contains(got, position) {
			t.Errorf("want %q, for ada alone:\n%s", position, got)
		}
	}
	s.save("tabs/a", "MAILTO=former@example.org\n@daily echo former\n")
	s.save("tabs/b", "MAILTO=bob@example.org\n@daily echo b\n")
	cron := start()
	s.edit(cron, "tabs/a", "MAILTO=ada@example.org\n@daily echo a\n")
	s.save("tabs/a", "broken\n")
	expect("tabs/a:1: the line is neither")
	cron.stopsCleanly()

	s.save("tabs/a", "\nbroken\n")
	start()
	expect("tabs/a:2: the line is neither")
}
