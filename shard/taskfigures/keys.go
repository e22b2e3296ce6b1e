// Package taskfigures derives each task's counts and durations from the event log, and reads them for the API.
//
// A shard's leader turns new events into a [Batch], and proposes the rows that result. [List] and [Get] merge the stored rows of all shards
// with the events that have not been counted yet, and judge whether a task has a problem. Time is always an argument, in Unix milliseconds.
// The functions are safe for concurrent use, but a Batch and a Sum are not.
//
// The package is not stable: any release may change it.
package taskfigures

import (
	"bytes"
	"encoding/binary"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
)

const (
	minuteMS = int64(time.Minute / time.Millisecond)
	hourMS   = 60 * minuteMS
	dayMS    = 24 * hourMS

	// MinWindow and MaxWindow bound the period that a read covers.
	MinWindow = time.Minute
	MaxWindow = 7 * 24 * time.Hour
)

// resolution is a length of interval in which every run is counted. It serves the windows up to spanMS.
//
// The keys of the intervals in one span share a prefix, so that they expire together. The task follows, and then the interval, so one
// task's figures take a short scan in each of at most four spans. All of this is a stored format.
type resolution struct {
	tag            byte
	stepMS, spanMS int64
}

var resolutions = [...]resolution{{'m', minuteMS, hourMS}, {'h', hourMS, dayMS}, {'d', 6 * hourMS, 7 * dayMS}}

// tagNames marks the rows that list the names of one hour.
const tagNames = 'n'

func roundDown(ms, stepMS int64) int64 { return ms - ms%stepMS }

// prefix starts the keys of the span that includes atMS. They are kept while a window, or the period before it, can reach them.
func (r resolution) prefix(atMS int64) []byte {
	return append(keys.Figures(roundDown(atMS, r.spanMS)+3*r.spanMS+2*r.stepMS), r.tag)
}

// key returns the key of the row that counts a run of s that ended at atMS.
func (r resolution) key(s Series, atMS int64) []byte {
	return appendInterval(r.prefix(atMS), s, roundDown(atMS, r.stepMS))
}

// Series is a task in one queue. An empty queue stands for several, and so does an empty tenant.
type Series struct {
	Tenant, Queue string
	taskname.Task
}

func (s Series) clone() Series {
	return Series{strings.Clone(s.Tenant), strings.Clone(s.Queue), taskname.Task{Name: strings.Clone(s.Name), Kind: s.Kind}}
}

var (
	otherTasks  = taskname.Task{Name: taskname.Other, Kind: taskname.KindOther}
	hiddenTasks = taskname.Task{Name: taskname.Hidden, Kind: taskname.KindHidden}
)

func appendTerminated(key []byte, name string) []byte { return append(append(key, name...), 0) }

// appendTask writes the name's length first, because a command can contain any byte.
func appendTask(key []byte, name string) []byte { return append(append(key, byte(len(name))), name...) }

func appendInterval(key []byte, s Series, startMS int64) []byte {
	key = append(appendTask(appendTerminated(key, s.Tenant), s.Name), byte(s.Kind))
	return binary.BigEndian.AppendUint64(appendTerminated(key, s.Queue), uint64(startMS))
}

// cutInterval divides what appendInterval wrote into the encoded series and the start of the interval.
func cutInterval(b []byte) (series []byte, startMS int64, ok bool) {
	end := len(b) - 8
	if end <= 0 {
		return nil, 0, false
	}
	return b[:end], int64(binary.BigEndian.Uint64(b[end:])), true
}

func parseSeries(b []byte) (s Series, ok bool) {
	tenant, rest, _ := bytes.Cut(b, []byte{0})
	if len(rest) == 0 || len(rest) < int(rest[0])+3 {
		return Series{}, false
	}
	name, rest := rest[1:1+int(rest[0])], rest[1+int(rest[0]):]
	return Series{string(tenant), string(rest[1 : len(rest)-1]), taskname.Task{Name: string(name), Kind: taskname.Kind(rest[0])}}, true
}

// corrupt is the value with which a reader panics if a row cannot be decoded, like the readers in package fsm.
func corrupt(key []byte) keys.CorruptRow { return keys.CorruptRow{Key: bytes.Clone(key)} }
