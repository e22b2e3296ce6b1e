package cli

import (
	"strings"
	"testing"
)

func TestDeadLettersAreListedAndPurgedByGroup(t *testing.T) {
	s := startWithOutcomes(t)
	s.expectLines("dead-letters groups", `[0-9a-f]{16} 1 failed \S+ mail \S+ \(unnamed\) no luck.*`)
	id := strings.Fields(strings.Split(s.must(words("dead-letters groups")...), "\n")[1])[0]
	s.must(words("dead-letters purge --group 0123456789abcdef")...)
	if out := s.must(words("dead-letters list --group " + id)...); !strings.Contains(out, "bad") {
		t.Errorf("after purging another group, the list is:\n%s", out)
	}
	s.must(words("dead-letters purge --group " + id)...)
	if out := s.must(words("dead-letters list")...); strings.Contains(out, "bad") {
		t.Errorf("after purging the group, the list is:\n%s", out)
	}
}
