package notify

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// lockTimeout is how long a process may hold the lock before the others take it for dead.
	lockTimeout = sendTimeout + 2*saveTimeout
	// lockPollInterval is how often a process checks whether the lock is free.
	lockPollInterval = 250 * time.Millisecond
	// maxSharedBytes is the default limit of a payload, and maxExpandedBytes limits its decompression.
	maxSharedBytes   = 256 << 10
	maxExpandedBytes = 64 << 20
	// neverDue is the interval of the job that holds the incidents. Unlike a one-shot job, a recurring one has no pending execution
	// whose cancellation would end it.
	neverDue = 50 * 365 * 24 * time.Hour
)

// Sharing lets several processes run a [Notifier] with the same Consumer. Each message is sent by one of them, and any of them can
// continue the work of the others. The incidents are kept on the server, in the payload of a job that is named after the consumer and
// is never due. In that job's tenant and queue, the client must be allowed to write jobs and to read
// payloads. A process that may not read them continues with its own copy in memory, so messages may be repeated.
//
// Config.Recipients is called again by the process that sends a message, with only the job's id, tenant and queue. The stored
// recipients are not trusted, because permission to edit the job is not permission to send email. A process that finds no recipients
// leaves the message to the others for five minutes, and then discards it, unless one of them is still trying to send it.
type Sharing struct {
	// KnowsJob reports whether this process has the information that Config.Recipients needs for a job. If not, the job's messages are
	// left to the others for five minutes, or for five days if Config.Recipients returns none. Default: it knows every job.
	KnowsJob func(id string) bool
	// Tenant and Queue place the job with the incidents. Default: those of Config.Filter.
	Tenant, Queue string
}

// errConflict means that another process has saved the incidents since they were loaded.
var errConflict = errors.New("another process has changed the incidents")

// sharedStore keeps the incidents in a job, whose version makes each save a compare-and-swap. To send a message, a process saves them
// with its name as the sender, sends, and saves them again without the name. The others wait meanwhile, for at most lockTimeout by
// their own clocks.
type sharedStore struct {
	client            *client.Client
	id, tenant, queue string
	// self is this process's name as a sender.
	self string
	log  *slog.Logger

	// version and sender are those of the job at loaded. The version was first seen at since, and is 0 if there is no job.
	version       uint64
	sender        string
	loaded, since time.Time
	// isRedacted means that the job's payload may not be read, so this process must not overwrite it either.
	isRedacted bool
	// isRefused means that the server refused the last save. It keeps the error from being logged again.
	isRefused bool
}

// sharedState is the job's payload before compression. It is stored as JSON, so its field names must not change.
type sharedState struct {
	Sender    string
	Incidents incidents
}

func newSharedStore(c *client.Client, config Config, log *slog.Logger) *sharedStore {
	return &sharedStore{
		client: c, id: config.Consumer, self: rand.Text(), log: log,
		tenant: cmp.Or(config.Sharing.Tenant, config.Filter.GetTenant()), queue: cmp.Or(config.Sharing.Queue, config.Filter.GetQueue()),
	}
}

func (s *sharedStore) load(ctx context.Context, into *incidents, maxAge time.Duration) error {
	if time.Since(s.loaded) < maxAge && !s.isLocked() {
		return nil
	}
	for {
		if err := s.read(ctx, into); err != nil {
			return fmt.Errorf("load incidents from job %s: %w", s.id, err)
		}
		if !s.isLocked() {
			return nil
		}
		select {
		case <-time.After(lockPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// isLocked reports whether another process is sending a message.
func (s *sharedStore) isLocked() bool {
	return s.sender != "" && s.sender != s.self && time.Since(s.since) < lockTimeout
}

// read replaces the incidents if the job has changed. Otherwise it keeps them, with any changes that could not be saved yet.
func (s *sharedStore) read(ctx context.Context, into *incidents) error {
	job, err := s.client.GetJob(ctx, &carillonv1.GetJobRequest{Tenant: s.tenant, Id: s.id})
	switch {
	case errors.Is(err, client.ErrNotFound), job.GetState() == carillonv1.JobState_JOB_STATE_DELETED:
		s.version, s.sender = 0, "" // the next save creates it from this process's copy
	case err != nil:
		return err
	case job.GetRedacted():
		if !s.isRedacted {
			s.log.Error("cannot read the shared incidents, so messages may be repeated; use a token with --read-payloads", "job", s.id)
		}
		s.sender = ""
	case job.GetVersion() != s.version:
		state, err := decodeShared(job.GetPayload())
		if err != nil {
			s.log.Warn("the shared incidents are damaged; continuing with this process's copy", "job", s.id, "error", err)
			state = sharedState{Incidents: *into}
		}
		into.List, into.Seen, into.changed = state.Incidents.List, state.Incidents.Seen, err != nil
		s.version, s.sender, s.since = job.GetVersion(), state.Sender, time.Now()
	}
	s.loaded, s.isRedacted = time.Now(), job.GetRedacted() && job.GetState() != carillonv1.JobState_JOB_STATE_DELETED
	return nil
}

func (s *sharedStore) save(ctx context.Context, from *incidents, isSending bool) error {
	state := sharedState{Incidents: *from}
	if isSending {
		state.Sender = s.self
	}
	if s.isRedacted || !from.changed && !isSending && s.sender != s.self {
		return nil
	}
	payload, err := encodeShared(state)
	if err == nil && len(payload) > maxSharedBytes {
		s.log.Warn("too many incidents; forgetting those with nothing to report, whose recovery will not be announced")
		from.List = slices.DeleteFunc(from.List, func(in *incident) bool { return in.Closed || in.Unreported == 0 && in.RecoveryID == "" })
		payload, err = encodeShared(sharedState{state.Sender, *from})
	}
	if err != nil {
		return err
	}
	s.loaded = time.Time{} // after an error the job may or may not have changed
	res, err := s.client.PutJob(ctx, &carillonv1.PutJobRequest{
		Id: s.id, ExpectedVersion: s.version, MustNotExist: s.version == 0,
		Job: &carillonv1.JobSpec{
			Tenant: s.tenant, Queue: s.queue, Schedule: client.Every(neverDue), Payload: payload, ContentType: "application/gzip",
			Labels: map[string]string{"carillon/notify": "state"},
		},
	})
	switch {
	case errors.Is(err, client.ErrVersionConflict), errors.Is(err, client.ErrAlreadyExists), errors.Is(err, client.ErrNotFound):
		return errConflict
	case errors.Is(err, client.ErrFailedPrecondition) && !errors.Is(err, client.ErrServerTooOld) &&
		!strings.Contains(err.Error(), "in quarantine"):
		// For example, a one-shot job has taken the id. A quarantine ends, so the checkpoint waits for that instead.
		if !s.isRefused {
			s.log.Error("cannot save the shared incidents, so messages may be repeated; delete the job to have it replaced", "job", s.id, "error", err)
		}
		s.isRefused, from.changed = true, false
		return nil
	case err != nil:
		return fmt.Errorf("save incidents in job %s: %w", s.id, err)
	}
	s.version, s.sender, s.loaded, from.changed = res.GetJob().GetVersion(), state.Sender, time.Now(), false
	s.isRefused = false
	return nil
}

func encodeShared(state sharedState) ([]byte, error) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	err := errors.Join(json.NewEncoder(w).Encode(state), w.Close())
	return b.Bytes(), err
}

func decodeShared(payload []byte) (state sharedState, err error) {
	r, err := gzip.NewReader(bytes.NewReader(payload))
	if err != nil {
		return state, err
	}
	err = json.NewDecoder(io.LimitReader(r, maxExpandedBytes)).Decode(&state)
	if err == nil && slices.Contains(state.Incidents.List, nil) {
		err = errors.New("an incident is null")
	}
	return state, err
}
