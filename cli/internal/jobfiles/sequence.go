package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A put cannot create or replace a job in a sequence. Apply therefore creates such jobs in file order, and never changes them.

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
func (s *step) decideInSequence(api *caller) error {
	err := s.planInSequence(api)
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

func (s *step) planInSequence(api *caller) error {
	// A create whose deadline has passed creates nothing. It is still validated, and succeeds if it repeats an earlier one.
	err := api.createJob(&carillonv1.CreateJobRequest{Job: s.job.Spec, CreateBefore: timestamppb.New(time.UnixMilli(1))})
	isRepeat := err == nil
	if !isRepeat && !errors.Is(err, client.ErrCreateDeadline) && !errors.Is(err, client.ErrAlreadyExists) {
		return err
	}
	s.current, err = api.getJob(&carillonv1.GetJobRequest{Id: s.id(), Tenant: s.tenant()})
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if isRepeat && s.current.GetVersion() <= 1 { // a repeat says nothing about later updates
		s.action = actionUnchanged
		return nil
	}
	// The file may still describe the stored job in other words, as an export does.
	planned, err := s.withDefaults(api)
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
func (s *step) withDefaults(api *caller) (*carillonv1.Job, error) {
	plain := proto.CloneOf(s.job.Spec)
	plain.Id, plain.SequenceKey, plain.SequenceOnFailure = idhash.TagOf(plain.SequenceKey)+jobid.New(), "", 0
	plain.Schedule = cmp.Or(plain.Schedule, s.current.GetSchedule()) // an imported job without a schedule keeps the time that it got
	res, err := api.putJob(&carillonv1.PutJobRequest{Id: plain.Id, Job: plain, ValidateOnly: true})
	if err != nil {
		return nil, err
	}
	job := res.GetJob()
	job.Id, job.SequenceKey, job.SequenceOnFailure = s.id(), s.job.Spec.SequenceKey, cmp.Or(s.job.Spec.SequenceOnFailure, client.SequenceBlock)
	return job, nil
}

// createSequences creates the new jobs of sequences among steps, and records their results. It returns an error only if the whole apply
// should stop.
func (p *plan) createSequences(ctx context.Context, api *client.Client, steps []*step) (stopped error) {
	left := slices.DeleteFunc(slices.Clone(steps), func(s *step) bool { return s.action != actionCreate || s.job.Spec.GetSequenceKey() == "" })
	for stopped == nil {
		if left = slices.DeleteFunc(left, func(s *step) bool { return p.broken[sequenceOf(s.job.Spec)] }); len(left) == 0 {
			break
		}
		req, size := &carillonv1.BatchCreateJobsRequest{}, 0
		for _, s := range left[:min(len(left), BlockSize)] {
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: s.job.Spec})
			if size += proto.Size(s.job.Spec); size > importBatchBytes {
				break
			}
		}
		var again []*step
		again, stopped = p.createBatch(ctx, api, req, left[:len(req.Items)])
		left = append(again, left[len(req.Items):]...)
	}
	return stopped
}

// createBatch sends the request for some steps. It returns those that the server skipped because an earlier one had failed.
func (p *plan) createBatch(
	ctx context.Context, api *client.Client, req *carillonv1.BatchCreateJobsRequest, steps []*step,
) (skipped []*step, stopped error) {
	results, err := api.BatchCreateJobs(ctx, req)
	if err != nil {
		for _, s := range steps[1:] {
			s.err = errUnconfirmed
		}
		return nil, cmp.Or(steps[0].record(ctx, err), err)
	}
	for i, s := range steps {
		err := results[i].Err
		if errors.Is(err, client.ErrEarlierItemFailed) && i > 0 {
			skipped = append(skipped, s)
			continue
		}
		if isTemporary(err) && stopped == nil { // a single create is retried
			_, err = api.CreateJob(ctx, s.job.Spec, client.WithIdempotencyKey(req.Items[i].IdempotencyKey))
		}
		if stopped = cmp.Or(stopped, s.record(ctx, err)); err != nil {
			p.broken[sequenceOf(s.job.Spec)] = true
		}
	}
	return skipped, stopped
}

// exportKey returns the text by which an export sorts a job: its id, except that a sequence keeps the order of its creation.
func exportKey(job *carillonv1.Job) string {
	if job.GetSequenceKey() == "" {
		return job.GetId()
	}
	return fmt.Sprintf("%s %020d %s", idhash.TagOf(job.GetSequenceKey()), job.GetIncarnation(), job.GetId())
}

func idInExportKey(key string) string { return key[strings.LastIndexByte(key, ' ')+1:] }
