package console

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestSchedulesAreDescribedWithTheirExclusionsAndBounds(t *testing.T) {
	for _, test := range []struct{ schedule, want string }{
		{`{}`, "Once"},
		{`{"at": "2030-01-01T08:00:00Z"}`, "Once, at 2030-01-01 08:00 UTC"},
		{`{"delay": "90s"}`, "Once, after 1 minute 30 seconds"},
		{`{"every": {"interval": "3600s"}, "spread": "300s"}`, "Every hour, with up to 5 minutes of jitter"},
		{`{"every": {"interval": "5400s", "maxRuns": 3}}`, "Every 1 hour 30 minutes, at most 3 times"},
		{`{"cron": {"lines": ["30 2 * * MON-FRI"], "zone": "Europe/Berlin"}}`, "At 02:30 on weekdays, Europe/Berlin"},
		{`{"cron": {"lines": ["*/7 * * * *", "@daily"]}}`, "Cron “*/7 * * * *”; at 00:00 every day, UTC"},
		{
			`{"cron": {"lines": ["0 9 * * *"], "zone": "Asia/Tokyo", "end": "2030-01-01T00:00:05Z",
			  "exclude": {"weekdays": "SUN", "dates": ["2029-12-24..2029-12-26"]}}}`,
			"At 09:00 every day, Asia/Tokyo, except SUN and 2029-12-24 to 2029-12-26, until 2030-01-01 09:00:05",
		},
	} {
		var schedule carillonv1.Schedule
		if err := protojson.Unmarshal([]byte(test.schedule), &schedule); err != nil {
			t.Fatal(err)
		}
		if got := describeSchedule(&schedule); got != test.want {
			t.Errorf("%s is described as %q, want %q", test.schedule, got, test.want)
		}
	}
}
