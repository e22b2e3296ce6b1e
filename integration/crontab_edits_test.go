package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// edit saves a file and waits until cron has loaded it.
func (s *cronSite) edit(cron *programWorker, name, text string) {
	s.t.Helper()
	loads := func() int { return strings.Count(cron.log.String(), "loaded the crontab") }
	before := loads()
	s.save(name, text)
	await(s.t, "the edit is loaded", func() bool { return loads() > before })
}

func (s *cronSite) pauseLine(command string) {
	s.t.Helper()
	if _, err := s.api.PauseJob(s.t.Context(), &carillonv1.PauseJobRequest{Id: s.cronJobs()[command].GetId(), Reason: "repairs"}); err != nil {
		s.t.Fatal(err)
	}
}

func TestCronKeepsAPauseThroughEditsOfItsLine(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	cron := s.host("crontab", "0 1 * * * echo a >&2\n")
	s.pauseLine("echo a >&2")
	for _, line := range [][2]string{
		{"0  1 * * *", "echo \ta>&2"}, {"0 1 31 2 *", "echo \ta>&2"}, {"0 2 * * *", "echo \ta>&2"},
		{"0 2 * * *", "echo b"}, {"0 3 * * *", "echo c"},
	} {
		s.edit(cron, "crontab", line[0]+" "+line[1]+"\n")
		if jobs := s.cronJobs(); len(jobs) != 1 || jobs[line[1]].GetPauseReason() != "repairs" {
			t.Fatalf("with %q: %v\n%s", line, jobs, cron.log.String())
		}
	}
}

// pausedLines describes the jobs that a user has paused, each as its command and the start of its reason.
func (s *cronSite) pausedLines() string {
	s.t.Helper()
	var paused []string
	for job, err := range s.api.ListJobs(s.t.Context(), &carillonv1.ListJobsRequest{}) {
		if err == nil {
			job, err = s.api.GetJob(s.t.Context(), &carillonv1.GetJobRequest{Id: job.GetId()})
		}
		if err != nil {
			s.t.Fatal(err)
		}
		if job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED && job.GetPausedBy() != "carillon cron" {
			command := strings.ReplaceAll(string(job.GetPayload()), s.out, "OUT")
			paused = append(paused, fmt.Sprintf("%s: %.9s", command, job.GetPauseReason()))
		}
	}
	slices.Sort(paused)
	return strings.Join(paused, ", ")
}

func TestCronPausesOnlyTheNewLinesThatMayBeThePausedOne(t *testing.T) {
	parallel(t)
	for name, c := range map[string]struct{ before, after, want string }{
		"every command is edited": {
			"@daily echo a\n0 2 * * mon echo b\n@every 90s echo c", "@daily echo A\n0 2 * * mon echo B\n@every 90s echo C",
			"echo A: repairs",
		},
		"another line is added": {"0 1 * * * echo a", "0 2 * * * echo b\n0 1 * * * echo A", "echo A: repairs"},
		"the other edit is recognized": {
			"0 1 * * * echo a\n0 2 * * * echo b", "0 3 * * * echo A\n0 2 * * * echo B", "echo A: repairs",
		},
		"the paused line is removed": {"0 1 * * * echo a\n0 2 * * * echo b", "0 2 * * * echo B", ""},
		"two edited lines share the schedule": {
			"0 1 * * * echo a\n0 1 * * * echo b\n0 2 * * * echo c", "0 1 * * * echo A\n0 1 * * * echo B\n0 2 * * * echo C",
			"echo A: it may be, echo B: it may be",
		},
		"no schedule matches": {
			"0 1 * * * echo a", "0 2 * * * echo A\n0 3 * * * echo b", "echo A: it may be, echo b: it may be",
		},
		"its command gets two new times": {
			"0 1 * * * echo a", "0 2 * * * echo a\n0 3 * * * echo a", "echo a: it may be, echo a: it may be",
		},
		"it gets the command of another line": {
			"0 1 * * * echo a\n0 2 * * * echo b", "0 1 * * * echo b\n0 2 * * * echo b", "echo b: repairs",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startCronSite(t)
			cron := s.host("crontab", c.before+"\n")
			s.pauseLine("echo a")
			s.edit(cron, "crontab", c.after+"\n")
			if got := s.pausedLines(); got != c.want {
				t.Errorf("the paused lines are %q, want %q", got, c.want)
			}
		})
	}
}

func TestCronPassesAPauseOnOnlyOnceWhileTheOldCommandIsRunning(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const long = "touch OUT/started; until test -e OUT/go; do sleep 0.05; done"
	cron := s.host("crontab", "0 1 * * * "+long+"\n")
	running := s.startLine(long)
	await(t, "the command has started", func() bool { _, err := os.Stat(filepath.Join(s.out, "started")); return err == nil })
	s.pauseLine(long)
	s.edit(cron, "crontab", "0 1 * * * echo fixed\n")
	s.edit(cron, "crontab", "0 1 * * * echo fixed\n0 2 * * * echo added\n")
	if got := s.pausedLines(); got != "echo fixed: repairs, "+long+": repairs" {
		t.Errorf("the paused lines are %q", got)
	}
	s.save("go", "")
	s.finished(running)
}

func TestCronKeepsAPauseWhenAnEditIsUndoneWhileTheOldCommandIsRunning(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const long = "touch OUT/started; until test -e OUT/go; do sleep 0.05; done"
	cron := s.host("crontab", "0 1 * * * "+long+"\n")
	running := s.startLine(long)
	await(t, "the command has started", func() bool { _, err := os.Stat(filepath.Join(s.out, "started")); return err == nil })
	s.edit(cron, "crontab", "0 1 * * * echo edited\n")
	s.pauseLine("echo edited")
	s.edit(cron, "crontab", "0 1 * * * "+long+"\n")
	if got := s.pausedLines(); got != long+": repairs" {
		t.Errorf("the paused lines are %q", got)
	}
	s.save("go", "")
	s.finished(running)
}

func TestCronKeepsAPauseThroughAnEditWhileItIsStopped(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	cron := s.host("crontab", "0 1 * * * echo a\n")
	s.pauseLine("echo a")
	cron.stopsCleanly()
	s.host("crontab", "0 2 * * * echo b\n@reboot echo boot\n")
	await(t, "the @reboot line has a job", func() bool { return s.cronJobs()["echo boot"] != nil })
	if got := s.pausedLines(); got != "echo b: repairs" {
		t.Errorf("the paused lines are %q", got)
	}
}

func TestCronRunsTheFilesOfADirectoryIndependently(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	dir := filepath.Join(s.out, "tabs")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	check := func(code int, says string) {
		t.Helper()
		cmd := s.cronCommand("--check", "--addr", s.addr, dir)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), says) {
			t.Errorf("--check: %s, want %q in:\n%s", cmd.ProcessState, says, out)
		}
	}
	const first, second = "V=1\n@daily echo a$V\n@daily true\n", "@daily echo b$V\n@daily true\n"
	s.save("tabs/a", first)
	s.save("tabs/b", second)
	if check(0, "tabs/b:1: @daily (Asia/Tokyo)"); len(s.cronJobs()) > 0 {
		t.Error("--check has created jobs")
	}
	cron := s.startCron(s.cronCommand("--addr", s.addr, "--source", "dir", dir))
	cron.prints("created=4")
	s.pauseLine("echo b$V")

	s.save("tabs/a", "broken\n")
	check(2, "tabs/a:1: ")
	cron.prints("tabs/a:1: ")
	if err := os.Rename(filepath.Join(dir, "b"), filepath.Join(dir, "c")); err != nil {
		t.Fatal(err)
	}
	cron.prints("created=2 updated=0 removed=2")
	before := s.cronJobs()
	if e := s.finished(s.startLine("echo a$V")); string(e.GetResult()) != "a1\n" || before["echo b$V"].GetPauseReason() != "repairs" {
		t.Errorf("after one file was broken and another renamed: %v\n%v", e, before)
	}

	cron.stopsCleanly()
	cron = s.startCron(s.cronCommand("--addr", s.addr, "--source", "dir", dir))
	if job := s.cronJobs()["echo a$V"]; !strings.Contains(job.GetPauseReason(), "was refused") {
		t.Errorf("after a start with a broken file, its job is %v", job)
	}
	s.edit(cron, "tabs/a", first+"@daily echo added\n")
	cron.prints("lines=5 created=1")
	if job := s.cronJobs()["echo a$V"]; job.GetState() != carillonv1.JobState_JOB_STATE_ACTIVE {
		t.Errorf("after the correction, the job is %v", job)
	}
}

func TestCronCommandsCanReopenTheirStreamsAndLogTheirOutput(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	flags := []string{"--log-stdout"}
	if os.Geteuid() == 0 {
		flags = append(flags, "--user", "nobody")
	}
	const command = "cat /dev/stdin >/dev/stdout && echo two >/dev/stderr"
	cron := s.host("crontab", "@daily "+command+"%one\n", flags...)
	if e := s.finished(s.startLine(command)); e.GetState() != succeededState {
		t.Fatal(e)
	}
	cron.prints("msg=stdout", "line=one", "line=two")
}

func TestCronReplacesTheSpreadOfAnEarlierReleaseOnlyAfterItsRun(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	// The id and the labels are those of version 0.3.0.
	if _, err := s.api.CreateJob(t.Context(), &carillonv1.JobSpec{
		Id: "local:echo-72c23148", Queue: "cron@local", Payload: []byte("echo  a"),
		Labels: map[string]string{"carillon/cron": "local", "carillon/line": "echo-13bcbaed"},
		Schedule: &carillonv1.Schedule{
			When: &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Lines: []string{"0 1 * * *"}, Zone: "UTC"}}, Spread: durationpb.New(9 * time.Minute),
		},
	}); err != nil {
		t.Fatal(err)
	}
	s.advance(time.Hour)
	cron := s.host("crontab", "RANDOM_DELAY=9\n0 1 * * * echo  a\n", "--source", "local", "--zone", "UTC")
	cron.prints("created=0 updated=0 removed=0")
	s.advance(10 * time.Minute)
	cron.prints("created=0 updated=1 removed=0")
	if job := s.cronJobs()["echo  a"]; job.GetRuns() != 1 || job.GetSchedule().GetSpread().AsDuration() != 0 || job.GetNextTime().AsTime().Day() != 2 {
		t.Errorf("after the delay: %v", job)
	}
}
