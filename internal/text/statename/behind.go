package statename

import (
	"fmt"
	"time"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Behind says how far a node is behind with starting jobs, and whether it is gaining. It returns "" if the node keeps up.
func Behind(n *v1.Node) string {
	b := n.GetBehind()
	if b == nil {
		return ""
	}
	jobs := fmt.Sprint(b.Jobs, " jobs")
	if b.Jobs == 1 {
		jobs = "1 job"
	}
	text := fmt.Sprintf("%s is %s and %v behind", n.Name, jobs, b.Lateness.AsDuration().Round(time.Second))
	switch growth := b.GetGrowthPerSecond(); {
	case b.GrowthPerSecond == nil:
		return text + "; the trend is not known yet"
	case growth > 0:
		return fmt.Sprintf("%s, and the backlog is growing by %d a second", text, growth)
	case growth < 0:
		rest := time.Duration(max(1, int64(b.Jobs)/-growth)) * time.Second
		return fmt.Sprintf("%s, is gaining %d a second, and should catch up in about %v", text, -growth, rest)
	}
	return text + ", and is not gaining"
}
