package crontab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/events"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/notify"
)

// The host that sends an email chooses its recipients by a job's id. For a refusal, that id is one of these words and the names of the
// files, on separate lines. An error can quote any line of its file, so only those who get the email of every line may read it.
const (
	toReaders  = "readers"
	toEveryone = "everyone"
)

// refusals announces the edits that are not used. It is for one goroutine at a time.
type refusals struct {
	notifiers  events.Notifiers
	recipients *recipients
	// current is a hash of the errors that were last announced, or "" once they are corrected. counts has how often each hash was
	// announced, so that a mistake that is made again gets a new id, on which the hosts agree.
	current string
	counts  map[string]int
}

func (r *refusals) corrected() { r.current = "" }

// announce reports why a version of the named crontab is not used, unless that has not changed.
func (r *refusals) announce(name string, err error) {
	faults := manifest.Faults{{File: name, Text: err.Error()}}
	if invalid, ok := errors.AsType[*jobfiles.FilesError](err); ok {
		faults = invalid.Faults
	}
	// Hosts may keep the crontab at different paths.
	var anywhere, positions manifest.Faults
	var files []string
	for _, f := range faults {
		file := itself
		if f.File != name {
			file = filepath.Base(f.File)
		}
		anywhere = append(anywhere, manifest.Fault{File: file, Line: f.Line, Text: f.Text})
		positions = append(positions, manifest.Fault{File: f.File, Line: f.Line, Text: "see the log of carillon cron"})
		files = append(files, file)
	}
	hash := shortHash(anywhere.Error())
	if hash == r.current {
		return
	}
	r.current = hash
	r.counts[hash]++
	const consequence = "\nUntil this is corrected, the last good schedule keeps running, if there is one."
	host, _ := os.Hostname() // newSource has checked it
	names := "\n" + strings.Join(slices.Compact(files), "\n")
	full := notify.Refusal{
		ID: fmt.Sprint(hash, "-", r.counts[hash]), JobID: toReaders + names,
		Subject: fmt.Sprintf("Crontab %s on %s was refused", name, host), Text: faults.Error() + consequence,
	}
	forEmail := full
	if len(r.recipients.of(full.JobID)) == 0 {
		forEmail.JobID, forEmail.Text = toEveryone+names, positions.Error()+consequence
	}
	r.notifiers.ReportRefusal(full, forEmail)
}

// refusalRecipients returns the addresses for a refusal of some files, given their last good lines and --mail-to.
func refusalRecipients(lines []mailTo, fallback []string, audience string, files []string) []string {
	linesOf, hasLines := map[string]int{}, map[string]bool{}
	for _, line := range lines {
		hasLines[line.File] = true
		valid, _ := addresses(line.List)
		for _, address := range valid {
			linesOf[address]++
		}
	}
	to := slices.Clone(fallback)
	for address, n := range linesOf {
		if audience == toEveryone || n == len(lines) && len(hasLines) >= len(files) {
			to = append(to, address)
		}
	}
	slices.Sort(to)
	return slices.Compact(to)
}
