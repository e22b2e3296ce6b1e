package manifest

import (
	"fmt"
	"strings"
	"time"
)

const day = 24 * time.Hour

// FormatDuration formats a duration for userinput.ParseDuration, omitting zero components: "7d", "1h", "1h30m".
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
