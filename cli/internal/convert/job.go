package convert

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These are the server's default limits, which a converted job must keep so that the file can be applied.
const (
	maxIDBytes         = 128
	maxPayloadBytes    = 256 << 10
	maxLabels          = 64
	maxLabelKeyBytes   = 63
	maxLabelValueBytes = 256
	maxAttempts        = 1_000
	maxPriority        = 9
	maxAttemptTimeout  = 30 * day
	maxDeadline        = 365 * day
	maxInterval        = 100 * 365 * day

	day = 24 * time.Hour
)

var notInName = regexp.MustCompile(`[^A-Za-z0-9._:@+{}-]+`)

// CheckName returns an error unless name is valid as an id, a tenant or a queue.
func CheckName(name string) error {
	if name == "" || len(name) > maxIDBytes || notInName.MatchString(name) {
		return fmt.Errorf("%.64q is not a valid name; use 1 to %d characters of [A-Za-z0-9._:@+{}-]", name, maxIDBytes)
	}
	return nil
}

// SourceLabel is the key of the label that holds Options.Source.
const SourceLabel = "carillon/source"

// MaxSourceBytes limits the name of a source, so that every derived id fits behind it.
const MaxSourceBytes = 40

var sourceName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// CheckSource returns an error unless name is valid as Options.Source.
func CheckSource(name string) error {
	if len(name) > MaxSourceBytes || !sourceName.MatchString(name) {
		return fmt.Errorf("%.64q is not a valid name; use 1 to %d characters of [A-Za-z0-9._-]", name, MaxSourceBytes)
	}
	return nil
}

// checkJob checks what all formats can get wrong.
func checkJob(job *carillonv1.JobSpec) error {
	if err := CheckName(job.Id); err != nil {
		return fmt.Errorf("id: %w", err)
	}
	if err := CheckName(job.Queue); err != nil && job.Queue != "" {
		return fmt.Errorf("queue: %w", err)
	}
	if err := CheckName(job.Tenant); err != nil && job.Tenant != "" {
		return fmt.Errorf("tenant: %w", err)
	}
	if n := len(job.Payload); n > maxPayloadBytes {
		return fmt.Errorf("its payload has %d bytes; at most %d are allowed", n, maxPayloadBytes)
	}
	if n := len(job.Labels); n > maxLabels {
		return fmt.Errorf("it has %d labels; at most %d are allowed", n, maxLabels)
	}
	return nil
}

// derivedID makes an id from a readable name and a hash of the text that identifies an entry. It does not depend on the entry's
// position, so that converting an edited file updates the same jobs.
func derivedID(name, identity string) string {
	const maxNameBytes = 64
	name = strings.Trim(notInName.ReplaceAllString(name, "-"), "-.{}")
	if name == "" {
		name = "job"
	}
	sum := sha256.Sum256([]byte(identity))
	return name[:min(len(name), maxNameBytes)] + "-" + hex.EncodeToString(sum[:4])
}

// unusedID returns a derived id, or if an earlier job has it, that id with the next free number.
func (c *conversion) unusedID(line int, tenant, id string) string {
	c.hasDerivedIDs = true
	for free := id; ; free = fmt.Sprintf("%s-%d", id, c.repeats[id]+1) {
		if _, taken := c.ids[idKey(tenant, free)]; taken {
			c.repeats[id]++
			continue
		}
		if free != id {
			c.note(line, "the id %s depends on the order of the entries, because an earlier one has the id %s", free, id)
		}
		return free
	}
}

func isValidLabel(key, value string) bool {
	return key != "" && len(key) <= maxLabelKeyBytes && len(value) <= maxLabelValueBytes &&
		!strings.ContainsAny(key, "=\x00") && !strings.Contains(value, "\x00")
}

func setLabel(job *carillonv1.JobSpec, key, value string) {
	if job.Labels == nil {
		job.Labels = map[string]string{}
	}
	job.Labels[key] = value
}
