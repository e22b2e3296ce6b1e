package jobs

import (
	"fmt"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// overriddenRetry returns the text of the warning retry_unused if a job or a step asks for attempts that at_most_once rules out.
func overriddenRetry(atMostOnce bool, own *carillonv1.RetryPolicy, steps []*carillonv1.Step) string {
	const rest = "retry.max_attempts has no effect, because at_most_once allows one attempt; remove one of the two"
	if atMostOnce && own.GetMaxAttempts() > 1 {
		return rest
	}
	for _, s := range steps {
		if (atMostOnce || s.GetAtMostOnce()) && s.GetRetry().GetMaxAttempts() > 1 {
			return fmt.Sprintf("step %.80q: %s", s.GetName(), rest)
		}
	}
	return ""
}
