package crontab

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/notifier"
	"github.com/carillon-scheduler/carillon/cli/manifest"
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
	notifiers  notifier.Set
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
		anywhere = append(anywhere, manifest.Fault{File: strings.TrimPrefix(f.File, name), Line: f.Line, Text: f.Text})
		positions = append(positions, manifest.Fault{File: f.File, Line: f.Line, Text: "see the log of carillon cron"})
		files = append(files, f.File)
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

// refusalRecipients returns the addresses for a refusal of some files, given the table that is running and --mail-to.
func refusalRecipients(t *table, fallback []string, audience string, files []string) []string {
	lines, linesOf, isRunning := 0, map[string]int{}, map[string]bool{}
	for _, job := range slices.Concat(t.scheduled, t.atStart) {
		if !slices.Contains(files, job.File) {
			continue
		}
		isRunning[job.File] = true
		list, _ := t.lines[job.Spec.GetId()].mailVariable("MAILTO")
		valid, _ := addresses(list)
		for _, address := range valid {
			linesOf[address]++
		}
		lines++
	}
	to := slices.Clone(fallback)
	for address, n := range linesOf {
		if audience == toEveryone || n == lines && len(isRunning) == len(files) {
			to = append(to, address)
		}
	}
	slices.Sort(to)
	return slices.Compact(to)
}
