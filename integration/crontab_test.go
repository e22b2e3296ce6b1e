package integration

import (
	"errors"
	"fmt"
	"io"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/emersion/go-smtp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// cronSite is a server with a virtual clock, and a directory for crontabs. OUT in a crontab stands for that directory.
type cronSite struct {
	*server
	api *client.Client
	out string
}

// newCronSite returns a site whose server has not started.
func newCronSite(t *testing.T) *cronSite {
	s := &cronSite{out: t.TempDir(), server: &server{
		t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient(), args: []string{"--shards", "2", "--virtual-clock", "2030-01-01T00:00:30Z"},
	}}
	var err error
	if s.api, err = client.New(s.addr); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.api.Close() })
	return s
}

func startCronSite(t *testing.T) *cronSite {
	s := newCronSite(t)
	t.Cleanup(s.kill)
	s.start()
	return s
}

// save replaces a file in the site's directory, and returns its path.
func (s *cronSite) save(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.out, name)
	if err := errors.Join(os.WriteFile(path+".new", []byte(strings.ReplaceAll(text, "OUT", s.out)), 0o644), os.Rename(path+".new", path)); err != nil {
		s.t.Fatal(err)
	}
	return path
}

func (s *cronSite) content(name string) string {
	body, _ := os.ReadFile(filepath.Join(s.out, name)) // it may not exist yet
	return string(body)
}

// cronCommand returns a carillon cron command that is not affected by the test's environment.
func (s *cronSite) cronCommand(args ...string) *exec.Cmd {
	cmd := exec.Command(binary(s.t), append([]string{"cron"}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.out, "TZ=Asia/Tokyo", "INHERITED=yes"}
	return cmd
}

func (s *cronSite) startCron(cmd *exec.Cmd) *programWorker {
	s.t.Helper()
	w := s.startProcess(cmd)
	w.prints("running the crontab")
	if link := signInLink.FindStringSubmatch(w.log.String()); link != nil {
		var err error
		requireOK(s.t, s.api.Close())
		s.api, err = client.New(s.addr, client.WithToken(link[1]))
		requireOK(s.t, err)
		s.http = newHTTPClient()
		s.http.Transport = withToken{s.http.Transport, link[1]}
	}
	return w
}

// signInLink matches the link that an embedded server logs. Its group is the owner's token.
var signInLink = regexp.MustCompile(`http://\S+/console/sign-in\?owner=(\w+)`)

// host runs a crontab on the site's server. The source is named after the file, unless the flags name one.
func (s *cronSite) host(file, text string, flags ...string) *programWorker {
	s.t.Helper()
	if !slices.Contains(flags, "--source") {
		flags = append(flags, "--source", file)
	}
	return s.startCron(s.cronCommand(append(flags, "--addr", s.addr, s.save(file, text))...))
}

// cronJobs returns the jobs by their payloads, which show their commands.
func (s *cronSite) cronJobs() map[string]*carillonv1.Job {
	s.t.Helper()
	jobs := map[string]*carillonv1.Job{}
	for job, err := range s.api.ListJobs(s.t.Context(), &carillonv1.ListJobsRequest{}) {
		if err == nil {
			job, err = s.api.GetJob(s.t.Context(), &carillonv1.GetJobRequest{Id: job.Id})
		}
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			s.t.Fatal(err)
		}
		jobs[strings.ReplaceAll(string(job.GetPayload()), s.out, "OUT")] = job
	}
	return jobs
}

// startLine triggers the job of a command and returns the id of the execution.
func (s *cronSite) startLine(command string) string {
	s.t.Helper()
	id, err := s.api.TriggerJob(s.t.Context(), &carillonv1.TriggerJobRequest{Id: s.cronJobs()[command].GetId()})
	if err != nil {
		s.t.Fatalf("trigger %q: %v", command, err)
	}
	return id
}

func (s *cronSite) execution(id string) *carillonv1.Execution {
	s.t.Helper()
	e, err := s.api.GetExecution(s.t.Context(), &carillonv1.GetExecutionRequest{Id: id})
	if err != nil {
		s.t.Fatal(err)
	}
	return e
}

// finished waits until an execution has ended.
func (s *cronSite) finished(id string) (e *carillonv1.Execution) {
	s.t.Helper()
	await(s.t, id+" has ended", func() bool { e = s.execution(id); return e.GetFinishTime() != nil })
	return e
}

// advance moves the clock. With leases outstanding it must move by less than their duration.
func (s *cronSite) advance(by time.Duration) {
	s.t.Helper()
	res, err := s.api.AdvanceClock(s.t.Context(), &carillonv1.AdvanceClockRequest{Goal: &carillonv1.AdvanceClockRequest_By{By: durationpb.New(by)}})
	if err != nil || !res.GetDone() {
		s.t.Fatalf("advance the clock: %v, %v", res, err)
	}
}

func (s *cronSite) awaitExecutions(state carillonv1.ExecutionState, want int) {
	s.t.Helper()
	await(s.t, fmt.Sprintf("%d executions are %s", want, state), func() bool {
		n := 0
		for _, err := range s.api.ListExecutions(s.t.Context(), &carillonv1.ListExecutionsRequest{State: state}) {
			if n++; err != nil {
				s.t.Fatal(err)
			}
		}
		return n == want
	})
}

func (w *programWorker) stopsCleanly() {
	w.t.Helper()
	if w.signal(syscall.SIGTERM); w.ends() != 0 {
		w.t.Errorf("after SIGTERM it ends with %s", w.Cmd.ProcessState)
	}
}

func TestReadmeCron(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	r.profile = "export HOME=$PWD\n"
	cron := r.leaves(r.dir, "unset CARILLON_ADDR\n"+fences(t, "../README.md", "Replace cron", 1)[0].text)
	cron.prints("console=http://"+r.addr+"/console/", "line=tick")
	r.outputs("curl -sfL -c cookies '"+signInLink.FindString(cron.log.String())+"&next=jobs'", "local:echo-")
	cron.ctrlC()
}

func TestCronKeepsCronsRules(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const show = `echo "$PWD|$PATH|$SHELL|$TZ|$INHERITED|$DB_PASSWORD|$CARILLON_TOKEN|${BASH_VERSION:+bash}" >>OUT/env`
	s.host("crontab", "HOME=OUT\n@daily "+show+"\n"+
		"SHELL=/bin/bash\nDB_PASSWORD = 'a $b'\nCARILLON_TOKEN=own\nCRON_TZ=UTC\n@daily true; "+show+"\n"+
		`@daily cat >OUT/input%one%5\%`+"\n@daily echo ran >>OUT/runs; echo disk is full; exit 75\n@reboot echo booted >>OUT/boots\n")
	s.finished(s.startLine(show))
	s.finished(s.startLine("true; " + show))
	s.finished(s.startLine("cat >OUT/input"))
	failed := s.finished(s.startLine("echo ran >>OUT/runs; echo disk is full; exit 75"))
	if failed.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || !strings.Contains(failed.String(), "disk is full") {
		t.Errorf("the failed run: %v", failed)
	}
	if logs, err := s.api.GetExecutionLogs(t.Context(), &carillonv1.GetExecutionLogsRequest{Id: failed.Id}); !strings.Contains(logs.String(), "disk is full") {
		t.Errorf("the log of the failed run: %v, %v", logs, err)
	}
	s.advance(time.Second) // for the @reboot line
	s.awaitExecutions(succeededState, 4)
	for name, want := range map[string]string{
		"env":   s.out + "|/usr/bin:/bin|/bin/sh|Asia/Tokyo||||\n" + s.out + "|/usr/bin:/bin|/bin/bash|Asia/Tokyo||a $b|own|bash\n",
		"input": "one\n5%\n", "runs": "ran\n", "boots": "booted\n",
	} {
		if got := s.content(name); got != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
	jobs := s.cronJobs()
	if local, set := jobs[show].Schedule.GetCron().Zone, jobs["cat >OUT/input"].Schedule.GetCron().Zone; local != "Asia/Tokyo" || set != "UTC" {
		t.Errorf("the time zones are %s and %s", local, set)
	}
	if strings.Contains(fmt.Sprint(jobs), "a $b") {
		t.Errorf("the server has the value of a variable: %v", jobs)
	}

	const inherit = `echo "$INHERITED|$CARILLON_SECRET" >OUT/kept`
	cmd := s.cronCommand("--addr", s.addr, "--source", "stdin", "--keep-env", "-")
	cmd.Env, cmd.Stdin = append(cmd.Env, "CARILLON_SECRET=x"), strings.NewReader("@daily "+strings.ReplaceAll(inherit, "OUT", s.out))
	s.startCron(cmd)
	if s.finished(s.startLine(inherit)); s.content("kept") != "yes|\n" {
		t.Errorf("with --keep-env, a command gets %q", s.content("kept"))
	}
}

func TestCronReloadsAndKeepsTheLastGoodSchedule(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const long = "touch OUT/started; until [ -e OUT/go ]; do sleep 0.1; done"
	s.host("other", "@daily echo other\n")
	cron := s.host("crontab", "@daily echo kept\n@daily echo gone\n@daily "+long+"\n", "--source", "a")
	if _, err := s.api.Create(t.Context(), client.Job{
		ID: "copy", Payload: []byte("copy"), Schedule: client.Every(time.Hour), Labels: s.cronJobs()["echo kept"].Labels,
	}); err != nil {
		t.Fatal(err)
	}

	s.save("crontab", "@hourly echo kept\n61 * * * * echo bad\n@daily echo new\nSHELL=/no/shell\n@daily echo other shell\n")
	cron.prints("crontab:2: ", "crontab:5: its SHELL", "the last good schedule keeps running")
	if err := os.Remove(filepath.Join(s.out, "crontab")); err != nil {
		t.Fatal(err)
	}
	cron.prints("no such file")
	if e, jobs := s.finished(s.startLine("echo gone")), s.cronJobs(); e.State != succeededState || jobs["echo new"] != nil || jobs["echo kept"].Version != 1 {
		t.Fatalf("after broken edits: %v\n%v", e, jobs)
	}

	running := s.startLine(long)
	await(t, "the command has started", func() bool { _, err := os.Stat(filepath.Join(s.out, "started")); return err == nil })
	s.save("crontab", "@hourly echo kept\n@daily echo new\n")
	cron.prints("created=1 updated=1 removed=2")
	if jobs := s.cronJobs(); len(jobs) != 5 || jobs["echo gone"] != nil || jobs[long].GetState() != carillonv1.JobState_JOB_STATE_PAUSED {
		t.Errorf("while a removed line is running: %v", jobs)
	}
	s.save("crontab", "@hourly echo kept\n@daily echo new\n@daily "+long+"\n")
	await(t, "the restored line is active", func() bool { return s.cronJobs()[long].GetState() == carillonv1.JobState_JOB_STATE_ACTIVE })
	s.save("crontab", "")
	cron.prints("lines=0")
	if s.save("go", ""); s.finished(running).State != succeededState {
		t.Errorf("the edit stopped a running command: %v", s.execution(running))
	}
	await(t, "only the jobs of others are left", func() bool {
		jobs := s.cronJobs()
		return len(jobs) == 2 && jobs["copy"] != nil && jobs["echo other"] != nil
	})
	cron.stopsCleanly()
}

func TestCronHostsShareTheWorkWithoutABurstAfterAnOutage(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const crontab = "* * * * * echo $CARILLON_NOMINAL_TIME >>OUT/runs\n"
	first, second := s.host("one", crontab, "--source", "a"), s.host("two", crontab, "--source", "a")
	first.prints("created=1 updated=0 removed=0")
	second.prints("created=0 updated=0 removed=0")
	for n := 1; n <= 3; n++ {
		s.advance(30 * time.Second)
		s.awaitExecutions(succeededState, n)
		if s.advance(30 * time.Second); n == 2 {
			first.stopsCleanly()
		}
	}
	second.stopsCleanly()
	s.advance(30 * time.Minute)
	s.host("one", crontab, "--source", "a")
	s.awaitExecutions(succeededState, 4)
	s.awaitExecutions(carillonv1.ExecutionState_EXECUTION_STATE_EXPIRED, 29)
	want := []string{"2030-01-01T00:01:00Z", "2030-01-01T00:02:00Z", "2030-01-01T00:03:00Z", "2030-01-01T00:33:00Z"}
	if got := strings.Fields(s.content("runs")); !slices.Equal(got, want) {
		t.Errorf("ran at %q, want %q", got, want)
	}
}

func TestCronRunsOnlyCommandsFromItsFile(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const own, foreign = `cat >>OUT/runs; echo "own$CARILLON_HEADER_X" >>OUT/runs`, "echo foreign >>OUT/runs"
	cron := s.host("crontab", "@daily "+own+"\n", "--source", "a")
	job, payload := s.cronJobs()[own], []byte(strings.ReplaceAll(foreign, "OUT", s.out))
	for _, spec := range []*carillonv1.JobSpec{{Id: "a:added"}, {Id: job.Id, Tenant: "other"}} {
		spec.Queue, spec.Payload, spec.ContentType, spec.Lease = job.Queue, payload, "text/x-shellscript", durationpb.New(time.Hour)
		if _, err := s.api.CreateJob(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
	}
	// A job that this host does not know is first offered to the others.
	await(t, "both jobs are refused", func() bool {
		s.advance(time.Second)
		return strings.Count(cron.log.String(), "refused a job") == 2
	})
	if _, err := s.api.Create(t.Context(), client.Job{ID: "a:unrelated", Payload: []byte("unrelated"), Schedule: client.Every(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	edited := &carillonv1.JobSpec{
		Queue: job.Queue, Schedule: job.Schedule, Labels: job.Labels, Payload: append(payload, " # edited"...), Headers: map[string]string{"x": "header"},
	}
	if _, err := s.api.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: job.Id, Job: edited}); err != nil {
		t.Fatal(err)
	}
	if s.finished(s.startLine(foreign + " # edited")); s.content("runs") != "own\n" {
		t.Errorf("the commands wrote %q", s.content("runs"))
	}
	cron.signal(syscall.SIGHUP)
	cron.prints("created=0 updated=1 removed=0")
	if s.cronJobs()[own] == nil {
		t.Error("SIGHUP did not restore the job")
	}
}

func TestCronRunsALineAsItsUser(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	nobody, err := user.Lookup("nobody")
	if err != nil {
		t.Fatal(err)
	}
	const show = `echo "$(id -u) $(id -G) $LOGNAME $HOME" >&2`
	if os.Geteuid() != 0 {
		out, err := s.cronCommand("--addr", s.addr, "--source", "crontab", s.save("crontab", "@daily nobody "+show)).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "crontab:1: only root can") {
			t.Errorf("without privileges: %v\n%s", err, out)
		}
		return
	}
	want := strings.Join([]string{nobody.Uid, nobody.Gid, "nobody", nobody.HomeDir}, " ")
	cron := s.host("crontab", "LOGNAME=root\n@daily nobody "+show)
	s.finished(s.startLine(show))
	cron.prints(want)
	s.save("crontab", "@daily no-such-user --now; "+show)
	cron.prints("crontab:1: ", "the last good schedule keeps running")
	s.save("crontab", "@daily no-such-user "+show)
	cron.prints("does not exist on this host")

	cron = s.host("own", "@daily true; "+show, "--user", "nobody")
	s.finished(s.startLine("true; " + show))
	cron.prints(want)

	cron = s.host("legend", "# m h dom mon dow user command\n@daily root true; "+show, "--user", "nobody")
	s.finished(s.startLine("root true; " + show))
	cron.prints(want)

	cron = s.host("plain", "@daily /bin/true\n")
	s.save("plain", "@daily root /bin/true\n")
	cron.prints("now seems to name users")
	if err := os.Chmod(filepath.Join(s.out, "plain"), 0o666); err != nil {
		t.Fatal(err)
	}
	cron.prints("is writable by")
}

func TestCronKeepsAPauseWithItsLineAmongLinesWithOneCommand(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const first, second = "0 1 * * * /bin/true\n", "0 2 * * * /bin/true\n"
	cron := s.host("crontab", first, "--source", "a")
	if _, err := s.api.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: s.cronJobs()["/bin/true"].Id, Reason: "repairs"}); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct{ text, want string }{
		{second + first, "0 1 * * *=repairs,0 2 * * *="},
		{first, "0 1 * * *=repairs"},
		{first + second, "0 1 * * *=repairs,0 2 * * *="},
		{second, "0 2 * * *="},
	} {
		s.save("crontab", step.text)
		cron.signal(syscall.SIGHUP)
		await(t, "the edit is loaded", func() bool {
			return strings.Count(cron.log.String(), "removed=1")+strings.Count(cron.log.String(), "removed=2") > i
		})
		var got []string
		for job, err := range s.api.ListJobs(t.Context(), &carillonv1.ListJobsRequest{}) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, job.GetSchedule().GetCron().GetLines()[0]+"="+job.GetPauseReason())
		}
		if slices.Sort(got); strings.Join(got, ",") != step.want {
			t.Fatalf("after edit %d the jobs are %q, want %s", i+1, got, step.want)
		}
	}
}

func TestCronRefusesBadInputBeforeItStarts(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	good := s.save("good", "@daily /bin/true\n")
	for says, args := range map[string][]string{
		"bad:2: ":             {s.save("bad", "@daily /bin/true\n* * * /bin/true\n")},
		"--format":            {s.save("unclear", "@daily no-such-word now\n")},
		"--format must be":    {"--format", "csv", good},
		"--source":            {"--source", "a b", good},
		"--zone":              {"--zone", "Berlin", good},
		"does not exist":      {"--user", "no-such-user", good},
		"the embedded server": {"--addr", s.addr, good},
	} {
		cmd := s.cronCommand(append([]string{"--data", filepath.Join(s.out, "data"), "--listen", s.addr}, args...)...)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), says) {
			t.Errorf("%q: %s, want %q in:\n%s", args, cmd.ProcessState, says, out)
		}
	}
	if _, err := os.Stat(filepath.Join(s.out, "data")); err == nil {
		t.Error("a server was started")
	}
}

func TestCronWaitsForItsServer(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	file := s.save("crontab", "@daily date +%F\n") // the warning about the % shows that the file has been read
	args := []string{"--addr", s.addr, "--source", "a", file}
	stopped, waiting := s.startProcess(s.cronCommand(args...)), s.startProcess(s.cronCommand(args...))
	stopped.prints("crontab:1: ")
	stopped.stopsCleanly()
	waiting.prints("waiting for the server")
	t.Cleanup(s.kill)
	s.start()
	waiting.prints("running the crontab")
}

// mailbox is an SMTP session that records each message after its recipients, with the body decoded.
type mailbox struct {
	to       []string
	messages chan<- string
}

func (m *mailbox) Reset()                               { m.to = nil }
func (m *mailbox) Logout() error                        { return nil }
func (m *mailbox) Mail(string, *smtp.MailOptions) error { return nil }

func (m *mailbox) Rcpt(to string, _ *smtp.RcptOptions) error {
	if to == "unknown@example.org" {
		return &smtp.SMTPError{Code: 550, Message: "no such mailbox"}
	}
	m.to = append(m.to, to)
	return nil
}

func (m *mailbox) Data(r io.Reader) error {
	message, err := mail.ReadMessage(r)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(quotedprintable.NewReader(message.Body))
	m.messages <- fmt.Sprintf("%s\nFrom: %s\n%s", m.to, message.Header.Get("From"), body)
	return err
}

func startMailbox(t *testing.T) (addr string, messages chan string) {
	messages = make(chan string, 20)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	mailServer := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return &mailbox{messages: messages}, nil }))
	go func() { _ = mailServer.Serve(listener) }() // it ends with Close
	t.Cleanup(func() { _ = mailServer.Close() })
	return listener.Addr().String(), messages
}

func TestCronHostsSendOneMailPerFailure(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	smtpAddr, messages := startMailbox(t)
	var hosts []*programWorker
	for _, file := range []string{"a", "b"} {
		hosts = append(hosts, s.host(file, "MAILTO=ada@example.org\n@daily exit 1\n@daily exit 2\n@daily exit 3\n",
			"--source", "shared", "--smtp-addr", smtpAddr, "--state-dir", t.TempDir()))
	}
	for i, command := range []string{"exit 1", "exit 2", "exit 3"} {
		if i == 2 {
			hosts[0].stopsCleanly()
		}
		s.finished(s.startLine(command))
		await(t, "the failure is reported", func() bool {
			return strings.Count(hosts[0].log.String()+hosts[1].log.String(), "msg=notified") > i
		})
		if got := <-messages; !strings.Contains(got, fmt.Sprint("exit status ", i+1)) {
			t.Fatalf("the message after %q is:\n%s", command, got)
		}
	}
	if hosts[1].stopsCleanly(); len(messages) > 0 {
		t.Errorf("there is another message:\n%s", <-messages)
	}
}

func TestCronHostsMailTheCurrentMailtoOfANewLine(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	smtpAddr, messages := startMailbox(t)
	host := func(file, text string, flags ...string) *programWorker {
		return s.host(file, text, append(flags, "--source", "shared", "--state-dir", t.TempDir())...)
	}
	expect := func(to, text string) {
		t.Helper()
		await(t, "a message arrives", func() bool { return len(messages) > 0 })
		if got := <-messages; !strings.HasPrefix(got, to) || !strings.Contains(got, text) {
			t.Fatalf("want %q for %s, got:\n%s", text, to, got)
		}
	}
	const command = "test -e OUT/fixed"
	old := host("old", "@daily true\n", "--smtp-addr", smtpAddr, "--mail-to", "ops@example.org")
	// This host sends no email, so the one that lacks the line is the first to record the failure.
	runner := host("new", "MAILTO=ada@example.org\n@daily "+command+"\n")
	id := s.startLine(command)
	await(t, "the run has failed", func() bool {
		state := s.execution(id).GetState()
		if state == carillonv1.ExecutionState_EXECUTION_STATE_RETRYING { // the host that lacks the line has snoozed it
			s.advance(time.Second)
		}
		return state == deadState
	})
	await(t, "the failure is recorded", func() bool {
		_, err := s.api.GetJob(t.Context(), &carillonv1.GetJobRequest{Id: "cron@shared-email"})
		return err == nil
	})
	runner.stopsCleanly()
	sender := host("new", "MAILTO=ada@example.org\n@daily "+command+"\n", "--smtp-addr", smtpAddr)
	expect("[ada@example.org]", "failed")

	sender.prints("msg=notified")
	sender.stopsCleanly()
	old.stopsCleanly()
	host("new", "MAILTO=bob@example.org\n@daily "+command+"\n", "--smtp-addr", smtpAddr)
	s.save("fixed", "")
	s.startLine(command)
	expect("[bob@example.org]", "recovered")
}

func TestCronMailsAFailureToMailto(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	smtpAddr, messages := startMailbox(t)
	const failing = "echo disk is $((99+1)) percent full; exit 3"
	file := s.save("crontab", "0 0 29 2 * exit 1\nMAILTO=\"\"\n0 0 29 2 * exit 2\nMAILTO=ada@example.org, bob@example.org\n0 0 29 2 * "+failing+"\n")
	cron := s.startCron(s.cronCommand("--data", s.dir, "--listen", s.addr, "--smtp-addr", smtpAddr, "--mail-to", "ops@example.org", file))
	for _, command := range []string{"exit 1", "exit 2", failing} {
		s.finished(s.startLine(command))
	}
	await(t, "two messages have arrived", func() bool { return len(messages) >= 2 })
	if first := <-messages; !strings.HasPrefix(first, "[ops@example.org]") {
		t.Errorf("the line without MAILTO is reported as:\n%s", first)
	}
	message := <-messages
	_, link, _ := strings.Cut(message, "Console: http://"+s.addr)
	if !strings.HasPrefix(message, "[ada@example.org bob@example.org]") || !strings.Contains(message, "disk is 100 percent full") || link == "" {
		t.Fatalf("the line with MAILTO is reported as:\n%s", message)
	}
	if status, page := s.get(strings.Fields(link)[0]); status != 200 || !strings.Contains(page, "disk is 100 percent full") {
		t.Errorf("the link leads to %d:\n%s", status, page)
	}
	cron.stopsCleanly()
	s.startCron(s.cronCommand("--data", s.dir, "--listen", s.addr, file)).prints("MAILTO has no effect")
}

// childrenOf returns the ids of a process's children, including zombies.
func childrenOf(pid int) (children []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if status, _ := os.ReadFile(file); strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", pid)) {
			child, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			children = append(children, child)
		}
	}
	return children
}

func TestCronAsPID1ReapsOrphansAndRecordsTheLastRun(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	const wait = "until [ -e OUT/%s ]; do sleep 0.1; done"
	orphan, last := "("+fmt.Sprintf(wait, "end")+") >/dev/null 2>&1 &", "echo started >&2; "+fmt.Sprintf(wait, "go")
	file := s.save("crontab", "HOME=OUT\n0 0 29 2 * "+orphan+"\n0 0 29 2 * "+last+"\n")
	cmd := s.cronCommand("--data", s.dir, "--listen", s.addr, "--grace", "1h", file)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}},
	}
	probe := exec.Command("/bin/sh", "-c", ":")
	probe.SysProcAttr = cmd.SysProcAttr
	if err := probe.Run(); err != nil {
		t.Skipf("this host does not allow user and PID namespaces: %v", err)
	}
	cron := s.startCron(cmd)
	s.finished(s.startLine(orphan))
	await(t, "PID 1 has adopted the orphan", func() bool { return len(childrenOf(cmd.Process.Pid)) == 2 })
	s.save("end", "")
	await(t, "PID 1 has reaped the orphan", func() bool { return len(childrenOf(cmd.Process.Pid)) == 1 })

	running := s.startLine(last)
	cron.prints("line=started")
	cron.signal(syscall.SIGTERM)
	cron.prints("stopping: waiting for running executions")
	if s.save("go", ""); cron.ends() != 0 {
		t.Errorf("it ends with %s", cmd.ProcessState)
	}
	cron = s.startCron(s.cronCommand("--data", s.dir, "--listen", s.addr, file))
	if e := s.execution(running); e.State != succeededState {
		t.Errorf("after a restart, the run that ended during the shutdown is %v", e)
	}
	cron.stopsCleanly()
}
