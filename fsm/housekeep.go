package fsm

import (
	"bytes"
	"encoding/binary"
	"math"
	"sort"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// housekeep removes up to limit rows whose retention has ended at the entry's stamp.
func (a *apply) housekeep(c *storagev1.Housekeep) Result {
	limit := stepLimit(c.Limit)
	removed, more := a.expireRows(limit)
	if removed < limit {
		n, moreHistory := a.expireHistory(limit - removed)
		removed += n
		more = more || moreHistory
	}
	removed += a.trimEvents(c)
	return Result{Removed: removed, More: more}
}

// expireRows processes the expiry index up to the stamp. It stops after limit rows, or
// when the searches for live executions have used up the entry's budget.
func (a *apply) expireRows(limit int) (removed int, more bool) {
	end := appendTime([]byte{KindExpiry}, a.stamp+1)
	if bytes.Compare(a.m.expiryFrom, end) >= 0 {
		return 0, false
	}
	rows, next := rowsFrom(a.s, a.m.expiryFrom, end, limit)
	a.m.expiryFrom = end
	if next != nil {
		a.m.expiryFrom = next
	}
	for i, row := range rows {
		if a.searched >= maxFindRows {
			a.m.expiryFrom = row.key
			return i, true
		}
		a.s.Delete(row.key)
		a.expire(row.key)
	}
	return len(rows), next != nil
}

// expire removes the row that an expiry row refers to, unless that has changed since.
func (a *apply) expire(key []byte) {
	k := readKey(key, KindExpiry)
	at := k.time()
	what := k.byte()
	if k.bad {
		panic(corrupt(key))
	}
	ref := key[1+8+1:]
	switch what {
	case expireJob:
		tenant, jobID, ok := parseJobKey(append([]byte{KindJob}, ref...), KindJob)
		if !ok {
			panic(corrupt(key))
		}
		a.sweepTombstone(at, tenant, jobID)
	case expireOneShot:
		id, ok := parseIdentKey(append([]byte{KindDead}, ref...), KindDead)
		if !ok {
			panic(corrupt(key))
		}
		a.removeOneShot(&id)
	case expireRecord:
		row := append([]byte{KindIdempotency}, ref...)
		if rec := getRow[storagev1.IdempotencyRecord](a.s, row); rec != nil && rec.RecordedMs+recordKeptMS <= at {
			a.s.Delete(row)
			uniqueKeys{a}.renew(row, rec)
		}
	case expireTask:
		a.s.Delete(append([]byte{KindTask}, ref...))
	case expireAudit:
		a.s.Delete(append([]byte{KindAudit}, ref...))
	case expireBucket:
		a.sweepBucket(at, append([]byte{KindPermit}, ref...))
	case expireBlob:
		a.sweepBlob(append([]byte{KindBlob}, ref...))
	case expireDead:
		row := append([]byte{KindDead}, ref...)
		id, ok := parseIdentKey(row, KindDead)
		if !ok {
			panic(corrupt(key))
		}
		if value, ok := a.s.Get(row); ok {
			if e := decodeNamed(row, value, &id); e.ExpiresMs <= at {
				a.purge(row, e, nil)
			}
		}
	default:
		panic(corrupt(key))
	}
}

// sweepTombstone removes a deleted job's row and payloads, and cancels executions that
// the deletion missed. The stop marker stays as long as any of them may be live.
func (a *apply) sweepTombstone(atMS int64, tenant, jobID string) {
	key := JobKey(tenant, jobID)
	j := getJob(a.s, key)
	if j != nil && j.State == storagev1.JobState_JOB_STATE_DELETED && j.DeletedMs+recordKeptMS <= atMS {
		a.sweepJob(tenant, jobID, j, false)
		j = nil
	}
	a.sweepPayloads(tenant, jobID, j)
	name := jobName{tenant, jobID}
	s, marked := a.m.stops[name]
	if !marked || s.deletedTo == 0 {
		return
	}
	f := newFinder(a.s, maxFindRows)
	keys, complete := f.live(tenant, jobID, inlineResume)
	a.searched += f.spent
	for _, key := range keys {
		e := readHint(a.s, key)
		if e == nil || e.Incarnation > s.deletedTo {
			continue
		}
		a.cancel(key, e, "")
		complete = false
	}
	if !complete {
		a.putExpiry(a.stamp+hourMS, expireJob, key[1:])
		return
	}
	a.setStop(name, stop{paused: s.paused})
}

// sweepJob removes a job's row and, if payloads is true, its blob rows.
func (a *apply) sweepJob(tenant, jobID string, j *storagev1.Job, payloads bool) {
	a.s.Delete(JobKey(tenant, jobID))
	a.dropPause(tenant, jobID, j)
	if j.State != storagev1.JobState_JOB_STATE_DELETED {
		a.meta.Jobs--
	}
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_SWEPT, tenant, jobID, j)
	if !payloads {
		return
	}
	prefix := blobPrefix(tenant, jobID, j.Incarnation)
	a.sweepBlobs(prefix, PrefixEnd(prefix))
}

// sweepPayloads removes the blob rows of a job that is gone or, if j reuses its id, of
// the incarnations before j. A dead letter can be exported with its payload, so blobs
// from the first incarnation with a dead letter onwards are kept for another day.
func (a *apply) sweepPayloads(tenant, jobID string, j *storagev1.Job) {
	below := uint64(math.MaxUint64)
	if j != nil {
		below = j.Incarnation
	}
	payloads, dead := namedKey(KindBlob, tenant, jobID), namedKey(KindDead, tenant, jobID)
	if payload, _ := firstIn(a.s, payloads, blobPrefix(tenant, jobID, below)); payload == nil {
		return
	}
	if letter, _ := firstIn(a.s, dead, binary.BigEndian.AppendUint64(bytes.Clone(dead), below)); letter != nil {
		below = binary.BigEndian.Uint64(letter[len(dead):])
		// Round to the start of a day, so that the checks for several incarnations
		// coincide.
		a.putExpiry((a.stamp/dayMS+1)*dayMS, expireJob, JobKey(tenant, jobID)[1:])
	}
	a.sweepBlobs(payloads, blobPrefix(tenant, jobID, below))
}

// sweepBlobs removes the blob rows in a range. It checks first, because few jobs have
// any and a range delete costs more than a read.
func (a *apply) sweepBlobs(start, end []byte) {
	if key, _ := firstIn(a.s, start, end); key != nil {
		a.s.DeleteRange(start, end)
	}
}

// sweepBlob removes a payload that its job has replaced. If an execution may still run
// with it, it is checked again a day later. By now the payload has been kept as long
// as the history of the executions that used it, except for unusually long-lived ones.
func (a *apply) sweepBlob(key []byte) {
	k := readKey(key, KindBlob)
	tenant, jobID, incarnation, version := k.name(), k.name(), k.u64(), k.u64()
	if !k.end() {
		panic(corrupt(key))
	}
	if _, ok := a.s.Get(key); !ok {
		// It went with its job.
		return
	}
	if a.blobInUse(tenant, jobID, incarnation, version) {
		a.putExpiry(a.stamp+dayMS, expireBlob, key[1:])
		return
	}
	a.s.Delete(key)
}

// blobInUse reports whether a live execution or a dead letter, which can be requeued,
// uses a payload. It returns true if the bounded search cannot rule that out.
func (a *apply) blobInUse(tenant, jobID string, incarnation, version uint64) bool {
	has := func(e *storagev1.Execution) bool {
		return e != nil && e.Incarnation == incarnation && e.Template.GetBlobVersion() == version
	}
	f := newFinder(a.s, maxFindRows)
	keys, complete := f.live(tenant, jobID, MaxBatch)
	prefix := namedKey(KindDead, tenant, jobID)
	dead, next := rowsFrom(a.s, prefix, PrefixEnd(prefix), MaxBatch)
	a.searched += f.spent + len(keys) + len(dead)
	for _, key := range keys {
		if e := readHint(a.s, key); has(e) {
			return true
		}
	}
	for _, row := range dead {
		if has(decodeExecution(row.key, row.value)) {
			return true
		}
	}
	return !complete || next != nil
}

// sweepOneShot removes a one-shot job whose history has expired. The row is also the
// create's idempotency record, so it becomes a tombstone first if it is younger than
// recordKeptMS. While a triggered execution may be live, the job and its history stay,
// because retention must not cancel accepted work.
func (a *apply) sweepOneShot(e *storagev1.Execution) {
	j := ReadJob(a.s, e.Tenant, e.JobId)
	if j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return
	}
	if j.Triggered && a.mayLive(e.Tenant, e.JobId, e.Incarnation) {
		id := IdentityOf(e)
		a.s.Set(endedKey(expiryBucket(a.stamp, hourMS), &id, charSchedule), encodeNamed(e))
		return
	}
	if j.Triggered || j.CreatedMs+recordKeptMS > a.stamp {
		a.removeJob(e.Tenant, e.JobId, j, j.Triggered)
		return
	}
	a.setStop(jobName{e.Tenant, e.JobId}, stop{deletedTo: a.m.stops[jobName{e.Tenant, e.JobId}].deletedTo})
	if a.hasJobFeatures() {
		a.meta.ExpiredToMs = max(a.meta.ExpiredToMs, e.NominalMs) // no row is left to show that the job existed
	}
	a.sweepJob(e.Tenant, e.JobId, j, j.Version > 1 || e.Template.GetBlobVersion() != 0)
}

// removeOneShot replaces a one-shot job whose dead letter is gone with a tombstone,
// since its create may still be retried. While a triggered execution may be live, the
// job stays and is checked again later.
func (a *apply) removeOneShot(id *Identity) {
	j := ReadJob(a.s, id.Tenant, id.JobID)
	if j == nil || j.Incarnation != id.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return
	}
	if j.Triggered && a.mayLive(id.Tenant, id.JobID, id.Incarnation) {
		a.putExpiry(a.stamp+hourMS, expireOneShot, identKey(KindDead, id)[1:])
		return
	}
	a.removeJob(id.Tenant, id.JobID, j, j.Triggered)
}

// mayLive reports whether a job may have live executions or dead letters, which can be
// requeued. It returns true if the entry's search budget is used up.
func (a *apply) mayLive(tenant, jobID string, incarnation uint64) bool {
	dead := binary.BigEndian.AppendUint64(namedKey(KindDead, tenant, jobID), incarnation)
	if key, _ := firstIn(a.s, dead, PrefixEnd(dead)); key != nil {
		return true
	}
	if a.searched >= maxFindRows {
		return true
	}
	f := newFinder(a.s, maxFindRows)
	keys, complete := f.live(tenant, jobID, 1)
	a.searched += f.spent
	return len(keys) > 0 || !complete
}

// trimEvents forgets the event records below an offset and those that are older than an age.
func (a *apply) trimEvents(c *storagev1.Housekeep) int {
	from, to := a.meta.EventTrimmed, a.meta.EventOffset
	trim := max(from, min(c.TrimEventsBelow, to))
	if c.EventsMaxAgeMs > 0 {
		oldest := a.stamp - c.EventsMaxAgeMs
		// Records are ordered by the shard's clock.
		young := sort.Search(int(to-trim), func(i int) bool { return a.eventTime(trim+uint64(i)) >= oldest })
		trim += uint64(young)
	}
	if trim == from {
		return 0
	}
	if a.hasJobFeatures() {
		a.meta.EventTrimmedMs = a.eventTime(trim - 1)
	}
	a.s.DeleteRange(EventKey(from), EventKey(trim))
	a.meta.EventTrimmed = trim
	return int(trim - from)
}

func (a *apply) eventTime(offset uint64) int64 {
	key := EventKey(offset)
	value, ok := a.s.Get(key)
	at, okValue := fieldVarint(value, eventRecordAtMS)
	if !ok || !okValue {
		panic(corrupt(key))
	}
	return int64(at)
}

// HousekeepDue reports whether a Housekeep command at nowMS would remove anything, so
// that idle shards need no log entries.
func HousekeepDue(r Reader, nowMS, eventsMaxAgeMS int64) bool {
	if key, _ := firstIn(r, []byte{KindExpiry}, appendTime([]byte{KindExpiry}, nowMS+1)); key != nil {
		return true
	}
	for _, expired := range expiredHistory(nowMS) {
		if key, _ := firstIn(r, expired.start, expired.end); key != nil {
			return true
		}
	}
	if eventsMaxAgeMS <= 0 {
		return false
	}
	_, value := firstIn(r, []byte{KindEvent}, []byte{KindEvent + 1})
	at, ok := fieldVarint(value, eventRecordAtMS)
	return value != nil && ok && int64(at) < nowMS-eventsMaxAgeMS
}
