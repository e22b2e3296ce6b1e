package integration

import (
	"os"
	"path/filepath"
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

func TestCronKeepsAPauseThroughSpacingAndWarnsOfARealChange(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const warning = "a paused line was changed"
	cron := s.host("crontab", "0 1 * * * echo a >&2\n")
	s.pauseLine("echo a >&2")
	for _, fields := range []string{"0  1 * * *", "0 1 31 2 *", "0 2 * * *"} {
		s.edit(cron, "crontab", fields+" echo \ta>&2\n")
		if jobs := s.cronJobs(); len(jobs) != 1 || jobs["echo \ta>&2"].GetPauseReason() != "repairs" || strings.Contains(cron.log.String(), warning) {
			t.Fatalf("with %q: %v\n%s", fields, jobs, cron.log.String())
		}
	}
	s.edit(cron, "crontab", "0 2 * * * echo b\n")
	cron.prints(warning, "pause_reason=repairs")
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
