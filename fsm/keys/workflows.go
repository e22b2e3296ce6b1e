package keys

import (
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// LeadingTag returns the {tag} that a job id starts with, or "" if it has none.
func LeadingTag(jobID string) string {
	if end := strings.IndexByte(jobID, '}'); end > 1 && jobID[0] == '{' {
		return jobID[:end+1]
	}
	return ""
}

// SequenceRef names a row of a sequence: its head if Position is 0, and otherwise a follower. Followers sort after their head.
type SequenceRef struct {
	Tenant, Tag, Queue, Name string
	Position                 uint64
}

// SequenceOf names the head of the sequence that a job with this template is in.
func SequenceOf(tenant, jobID string, t *storagev1.Template) SequenceRef {
	return SequenceRef{Tenant: tenant, Tag: LeadingTag(jobID), Queue: t.GetQueue(), Name: t.GetSequence().GetKey()}
}

// IsHead reports whether s names the head.
func (s SequenceRef) IsHead() bool { return s.Position == 0 }

// At names another row of the same sequence.
func (s SequenceRef) At(position uint64) SequenceRef {
	s.Position = position
	return s
}

// Key returns the row's key.
func (s SequenceRef) Key() []byte {
	return binary.BigEndian.AppendUint64(AppendName(AppendName(OfJob(KindSequence, s.Tenant, s.Tag), s.Queue), s.Name), s.Position)
}

// ParseSequence is the inverse of SequenceRef.Key.
func ParseSequence(key []byte) (SequenceRef, bool) {
	k := Read(key, KindSequence)
	return SequenceRef{k.Name(), k.Name(), k.Name(), k.Name(), k.U64()}, k.End()
}

// The execution of a step has the job and the nominal time of its run. Its discriminator consists of a hash of the rest of the
// run's identity, the step's name, its generation and, with for_each, the index of the item:
//
//	4fXk09aQzB7mTe1c.charge.0.00042
//
// The hash keeps the id short, and the index has a fixed width so that items sort in order.
const itemDigits = 5

// IsStep reports whether id is that of a step's execution, or a RunIdentity.
func (id Identity) IsStep() bool { return id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP }

// RunIdentity returns what the identities of a run's steps have in common. id is that of the run or of one of its steps.
func RunIdentity(id Identity) Identity {
	if id.IsStep() {
		id.Discriminator, _, _ = strings.Cut(id.Discriminator, ".")
		return id
	}
	id.Discriminator = idhash.Derive("workflow-run", string(KindChar(id.Kind)), id.Discriminator)
	id.Kind = storagev1.ExecutionKind_EXECUTION_KIND_STEP
	return id
}

// Run returns the key of the row with a run's progress. run is a RunIdentity, as in the next functions.
func Run(run Identity) []byte { return OfExecution(KindRun, &run) }

// StepsPrefix starts the keys of all ended steps of a run.
func StepsPrefix(run Identity) []byte {
	key := OfExecution(KindStep, &run)
	key[len(key)-1] = '.'
	return key
}

// ItemIdentity returns the identity of the execution of a step's item.
func ItemIdentity(run Identity, p *storagev1.StepProgress, item uint32) Identity {
	suffix := ""
	if p.FansOut {
		digits := strconv.Itoa(int(item))
		suffix = "." + strings.Repeat("0", max(itemDigits-len(digits), 0)) + digits
	}
	run.Discriminator += "." + p.Name + "." + strconv.Itoa(int(p.Generation)) + suffix
	return run
}

// EndedItem returns the key at which the execution of a step's item is stored once it has ended.
func EndedItem(run Identity, p *storagev1.StepProgress, item uint32) []byte {
	id := ItemIdentity(run, p, item)
	return OfExecution(KindStep, &id)
}

// StepRef is the parsed discriminator of a step's execution.
type StepRef struct {
	Name             string
	Generation, Item uint32
	// FansOut is set if the step has for_each. Otherwise Item is 0.
	FansOut bool
}

// ParseStep reads the discriminator of an execution or an event of the kind STEP.
//
// ParseStep returns the zero value if a discriminator is not that of a step.
func ParseStep(discriminator string) StepRef {
	_, rest, _ := strings.Cut(discriminator, ".")
	name, rest, _ := strings.Cut(rest, ".")
	generationText, itemText, fansOut := strings.Cut(rest, ".")
	if !fansOut {
		itemText = "0"
	}
	generation, errGeneration := strconv.ParseUint(generationText, 10, 32)
	item, errItem := strconv.ParseUint(itemText, 10, 32)
	if errGeneration != nil || errItem != nil {
		return StepRef{}
	}
	return StepRef{Name: name, Generation: uint32(generation), Item: uint32(item), FansOut: fansOut}
}
