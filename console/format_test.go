package console

import (
	"testing"
	"time"
)

func TestValuesAreWrittenForPeople(t *testing.T) {
	r := &request{now: time.Unix(2e9, 0)}
	for _, c := range [][2]string{
		{formatCount(999), "999"}, {formatCount(uint64(1234567)), "1,234,567"}, {formatCount(-123456), "-123,456"},
		{plural(1, "job"), "1 job"}, {plural(1000, "job"), "1,000 jobs"},
		{formatBytes(1023), "1023 bytes"}, {formatBytes(1536), "1.5 KiB"}, {formatBytes(4 << 20), "4 MiB"},
		{formatNumber(0.25), "0.25"}, {formatNumber(999.7), "1k"}, {formatNumber(12549), "12.5k"},
		{formatDuration(0), "0 s"}, {formatDuration(25*time.Hour + time.Millisecond), "1 d 1 h 1 ms"},
		{formatRoughDuration(1540 * time.Millisecond), "1.5 s"}, {formatRoughDuration(130*time.Minute + time.Second), "2 h 10 min"},
		{formatSeconds(0.04), "40 ms"}, {formatSeconds(3000), "50 min"},
		{r.formatRelative(r.now.Add(-5 * time.Minute)), "5 min ago"}, {r.formatRelative(r.now.Add(48 * time.Hour)), "in 2 d"},
		{truncate(3, "äöü"), "äöü"}, {truncate(3, "äöüß"), "äö…"},
		{sentence("the job is paused"), "The job is paused."}, {sentence("job.queue is too long"), "job.queue is too long."},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
