package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A put cannot create or replace a job in a sequence. Apply therefore creates such jobs, one at a time in file order, and never
// changes them.

// sequenceID identifies a sequence. Its key is empty for a job that is in none.
type sequenceID struct{ tenant, queue, key string }

func sequenceOf(job *carillonv1.JobSpec) sequenceID {
	return sequenceID{job.GetTenant(), cmp.Or(job.GetQueue(), "default"), job.GetSequenceKey()}
}

// storedID returns the id that a job from a file has on the server.
func storedID(job *carillonv1.JobSpec) string {
	if job.GetSequenceKey() == "" {
		return job.GetId()
	}
	return idhash.WithTag(job.GetId(), job.GetSequenceKey())
}

// decideInSequence is decide for a job with a sequence key.
func (s *step) decideInSequence(ctx context.Context, api *client.Client) error {
	err := s.planInSequence(ctx, api)
	switch {
	case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrFailedPrecondition):
		s.err = err
	case err != nil:
		return fmt.Errorf("check job %s: %w", s.id(), err)
	case s.action == actionUpdate:
		s.err = fmt.Errorf("%w, and differs in %s; apply does not change a job in a sequence, so use 'carillon jobs update' or a new id",
			client.ErrAlreadyExists, changedFields(s.changes))
	}
	return nil
}

func (s *step) planInSequence(ctx context.Context, api *client.Client) error {
	// A create whose deadline has passed creates nothing. It is still validated, and succeeds if it repeats an earlier one.
	_, err := api.CreateJob(ctx, s.job.Spec, client.WithCreateBefore(time.UnixMilli(1)))
	isRepeat := err == nil
	if !isRepeat && !errors.Is(err, client.ErrCreateDeadline) && !errors.Is(err, client.ErrAlreadyExists) {
		return err
	}
	if s.current, err = api.GetJob(ctx, &carillonv1.GetJobRequest{Id: s.id(), Tenant: s.tenant()}); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if isRepeat && s.current.GetVersion() <= 1 { // a repeat says nothing about later updates
		s.action = actionUnchanged
		return nil
	}
	// The file may still describe the stored job in other words, as an export does.
	planned, err := s.withDefaults(ctx, api)
	if err != nil {
		return err
	}
	s.planned = SpecIn(planned)
	current := SpecIn(s.current)
	current.SequenceOnFailure = cmp.Or(current.SequenceOnFailure, client.SequenceBlock)
	if s.changes = manifest.Compare(current, s.planned); len(s.changes) == 0 && s.current.GetRedacted() {
		s.changes = []manifest.Change{{Field: "possibly " + protectedFields}}
	}
	s.chooseAction(planned)
	return nil
}

// withDefaults returns the file's job as the server would store it. It validates a put of the same job outside any sequence.
func (s *step) withDefaults(ctx context.Context, api *client.Client) (*carillonv1.Job, error) {
	plain := proto.CloneOf(s.job.Spec)
	plain.Id, plain.SequenceKey, plain.SequenceOnFailure = idhash.TagOf(plain.SequenceKey)+jobid.New(), "", 0
	plain.Schedule = cmp.Or(plain.Schedule, s.current.GetSchedule()) // an imported job without a schedule keeps the time that it got
	res, err := api.PutJob(ctx, &carillonv1.PutJobRequest{Id: plain.Id, Job: plain, ValidateOnly: true})
	if err != nil {
		return nil, err
	}
	job := res.GetJob()
	job.Id, job.SequenceKey, job.SequenceOnFailure = s.id(), s.job.Spec.SequenceKey, cmp.Or(s.job.Spec.SequenceOnFailure, client.SequenceBlock)
	return job, nil
}

// orderSequences makes each creation in a sequence wait for the one before it. Steps are started in order, so that one is
// already running.
func (p *plan) orderSequences() {
	last := map[sequenceID]*step{}
	for _, s := range p.steps {
		if id := sequenceOf(s.job.Spec); id.key != "" && s.action == actionCreate {
			s.previous, s.ended, last[id] = last[id], make(chan struct{}), s
		}
	}
}

// createInSequence creates the job once its predecessor exists. Otherwise the step remains untried.
func (s *step) createInSequence(ctx context.Context, api *client.Client) error {
	defer close(s.ended)
	if s.previous != nil {
		if <-s.previous.ended; !s.previous.done {
			return nil
		}
	}
	_, err := api.CreateJob(ctx, s.job.Spec)
	if err == nil {
		err = describePause(ctx, api, s.job.Pause, s.tenant(), s.id())
	}
	return s.record(ctx, err)
}

// exportKey returns the text by which an export sorts a job: its id, except that a sequence keeps the order of its creation.
func exportKey(job *carillonv1.Job) string {
	if job.GetSequenceKey() == "" {
		return job.GetId()
	}
	return fmt.Sprintf("%s %020d %s", idhash.TagOf(job.GetSequenceKey()), job.GetIncarnation(), job.GetId())
}

func idInExportKey(key string) string { return key[strings.LastIndexByte(key, ' ')+1:] }
