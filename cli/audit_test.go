package cli

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestAuditListFilters(t *testing.T) {
	s := startReal(t)
	s.must("queues", "create", "old")
	s.Advance(48 * time.Hour)
	s.must("queues", "create", "new")
	for args, want := range map[string][]string{
		"":            {"queue/new", "queue/old"},
		"--since 24h": {"queue/new"},
		"--since -2d": {"queue/new", "queue/old"},
		"--until 1d":  {"queue/old"},
		"--since " + s.Now().Format(time.RFC3339): {"queue/new"},
		"--until " + s.Now().Format(time.RFC3339): {"queue/old"},
		"--target queue/old":                      {"queue/old"},
		"--actor anon* --category change":         {"queue/new", "queue/old"},
		"--actor token:ci":                        nil,
		"--category payload-read":                 nil,
	} {
		var out struct{ Records []struct{ Target string } }
		text := s.must(append([]string{"audit", "list", "-o", "json"}, strings.Fields(args)...)...)
		if err := json.Unmarshal([]byte(text), &out); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		var got []string
		for _, r := range out.Records {
			if strings.HasPrefix(r.Target, "queue/") {
				got = append(got, r.Target)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("audit list %s shows %q, want %q", args, got, want)
		}
	}
	table := strings.Join(strings.Fields(s.must("audit", "list", "--target", "queue/old")), " ")
	if !strings.Contains(table, "anonymous 127.0.0.1 change CreateQueue queue/old ok 1") {
		t.Errorf("the table is %q", table)
	}
	for flag, says := range map[string]string{"--since": "a duration ago such as 24h", "--category": "payload-read"} {
		if _, errs, code := s.run("", "audit", "list", flag, "yesterday"); code != exit.Usage || !strings.Contains(errs, says) {
			t.Errorf("%s yesterday: exit %d\n%s", flag, code, errs)
		}
	}
}
