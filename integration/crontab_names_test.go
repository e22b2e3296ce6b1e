package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
)

func TestMovingACrontabLineChangesOnlyItsPosition(t *testing.T) {
	parallel(t)
	s := startCronSite(t)
	const command = "echo manage.py clearsessions"
	cron := s.host("crontab", "@daily "+command+"\n")
	before := s.cronJobs()[command]
	s.advance(time.Minute)
	s.save("crontab", "@daily echo manage.py a\n@daily echo manage.py b\n@daily "+command+"\n")
	cron.prints("created=2 updated=0 removed=0")
	after := s.cronJobs()[command]
	if after.Id != before.Id || after.Incarnation != before.Incarnation || !after.NextTime.AsTime().Equal(before.NextTime.AsTime()) ||
		jobtitle.OfJob(after) != command || !strings.HasSuffix(jobtitle.Origin(after), "/crontab:3") {
		t.Errorf("before: %v\nafter: %v", before, after)
	}
	s.finished(s.startLine(command))
	s.prints(command+" ("+jobtitle.Origin(after)+")", "executions", "list")
}
