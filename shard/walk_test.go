package shard

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// halved returns m after a split of each shard in turn.
func halved(t *testing.T, m *Map, parents ...uint32) *Map {
	t.Helper()
	for _, id := range parents {
		slots, last := m.SlotsOf(id), m.ids[len(m.ids)-1]
		next, err := m.Apply(Split{Parent: id, Heir: last + 1, Other: last + 2, Pivot: slots[len(slots)/2], Version: m.version + 1})
		if err != nil {
			t.Fatal(err)
		}
		m = next
	}
	return m
}

const walked = List(7)

func resumeWalk(t *testing.T, m *Map, token string) (*Walk, error) {
	return walked.Resume(t.Context(), endingViewer{}, m, InSlotOrder(m), token)
}

func TestDescendantsResumeAtTheKeyOfTheirNearestAncestor(t *testing.T) {
	m, token := EvenMap(1, 1, 2), ""
	for _, step := range []struct {
		splits []uint32
		want   string
		// The page finishes some shards and ends at a key.
		finished    int
		key         string
		onePosition bool
	}{
		{nil, "1: 2: ", 0, "c", true},
		{[]uint32{1}, "3:c 4:c 2: ", 0, "m", false},
		{[]uint32{3, 4}, "5:m 6:m 7:c 8:c 2: ", 0, "r", false},
		{nil, "5:r 6:m 7:c 8:c 2: ", 2, "d", false},
		{[]uint32{5, 2}, "7:d 8:c 11: 12: ", 1, "e", true},
	} {
		m = halved(t, m, step.splits...)
		w, err := resumeWalk(t, m, token)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, id := range w.Rest() {
			got += fmt.Sprintf("%d:%s ", id, w.Key(id))
		}
		for range step.finished {
			w.Advance()
		}
		token = w.Token([]byte(step.key))
		if got != step.want || (token == walked.Next(w.Rest()[0], []byte(step.key))) != step.onePosition {
			t.Fatalf("got %q and the token %s, want %+v", got, token, step)
		}
	}
}

func TestAWalkRejectsTokensThatItCannotContinue(t *testing.T) {
	m := halved(t, EvenMap(1, 1), 1)
	w, _ := resumeWalk(t, m, walked.Next(1, []byte("c")))
	body, _ := walkEnvelope.Open(w.Token(nil))
	longest := []byte(strings.Repeat("k", maxWalkTokenBytes/4*3-len(body)-1-checksumBytes))
	if _, err := resumeWalk(t, m, w.Token(longest)); err != nil {
		t.Errorf("the longest token: %v", err)
	}
	for name, token := range map[string]string{
		"too long":      w.Token(append(longest, 'k')),
		"unknown shard": walked.Token(Position{Shard: 4}),
		"no shard":      walked.Token(Position{}),
		"no position":   walkEnvelope.Seal(body[:8]),
		"short header":  walkEnvelope.Seal(body[:len(body)-2]),
		"short key":     walkEnvelope.Seal(body[:len(body)-1]),
		"another list":  walkEnvelope.Seal(append([]byte{1}, body[1:]...)),
		"later version": Envelope{Version: 3, Checksum: Checksum}.Seal(body),
	} {
		if _, err := resumeWalk(t, m, token); !errors.Is(err, ErrPageToken) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
