package manifest

import (
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

const day = 24 * time.Hour

// ParseDuration parses a duration such as "90s", "1d12h", "1w" or "PT5M". A day is 24 hours.
func ParseDuration(s string) (time.Duration, error) { return userinput.ParseDuration(s) }

// FormatDuration formats a duration for ParseDuration, omitting zero components: "7d", "1h", "1h30m".
func FormatDuration(d time.Duration) string {
	if d >= day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
