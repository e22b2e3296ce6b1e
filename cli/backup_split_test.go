package cli

import (
	"net/http"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestABackupThatLosesTheRaceWithASplitStartsAgain(t *testing.T) {
	s, hasSplit := startForBackup(t), false
	s.createHooked(t.Context(), "--to b", func(call string) *http.Response {
		if call == "ExportShard" && !hasSplit { // it has the layout, but no hold yet
			hasSplit = true
			if _, errs, code := s.run("", words("cluster split 2")...); code != exit.OK {
				t.Errorf("split: exit %d: %s", code, errs)
			}
		}
		return nil
	}, exit.OK, `shard 2 has been split.*starting again`)
	wantVerify(t, "--from b", exit.OK, `(?s)shards +5\n.*jobs +8\n`)
}
