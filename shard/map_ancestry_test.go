package shard

import (
	"slices"
	"testing"
)

// twiceSplitMap has the original shards 1 and 2. Shard 1 became 3 and 4, and then 3 became 5 and 6.
func twiceSplitMap(t *testing.T) *Map {
	m := EvenMap(1, 1, 2)
	for _, s := range []Split{{1, 3, 4, 1024, 2}, {3, 5, 6, 1, 3}} {
		var err error
		if m, err = m.Apply(s); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func TestAMapKnowsTheAncestryOfItsShards(t *testing.T) {
	m := twiceSplitMap(t)
	slots := m.Slots()
	for name, c := range map[string]struct{ got, want []uint32 }{
		"shards":         {m.Shards(), []uint32{2, 4, 5, 6}},
		"first shards":   {m.First().Shards(), []uint32{1, 2}},
		"slots":          {[]uint32{slots[0], slots[1], slots[1023], slots[1024], slots[2048]}, []uint32{5, 6, 6, 4, 2}},
		"descendants":    {m.Descendants(1), []uint32{5, 6, 4}},
		"unknown shard":  {m.Descendants(7), nil},
		"originals":      {[]uint32{m.OriginalOf(2), m.OriginalOf(4), m.OriginalOf(6)}, []uint32{2, 1, 1}},
		"heirs":          {[]uint32{m.HeirOf(1), m.HeirOf(4)}, []uint32{5, 4}},
		"logs of shards": {[]uint32{m.LogOf(5), m.LogOf(6)}, []uint32{1, 6}},
		"logs":           {m.Logs(), []uint32{1, 2, 4, 6}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
}

func TestApplyAcceptsOnlyTheNextValidSplit(t *testing.T) {
	m := twiceSplitMap(t)
	for name, c := range map[string]struct {
		split Split
		ok    bool
	}{
		"lowest pivot":      {Split{4, 7, 8, 1025, 4}, true},
		"highest pivot":     {Split{4, 7, 8, 2047, 4}, true},
		"empty heir":        {split: Split{4, 7, 8, 1024, 4}},
		"empty other child": {split: Split{4, 7, 8, 2048, 4}},
		"skipped version":   {split: Split{4, 7, 8, 1500, 5}},
		"retired parent":    {split: Split{1, 7, 8, 1500, 4}},
		"reused id":         {split: Split{4, 3, 8, 1500, 4}},
		"equal ids":         {split: Split{4, 7, 7, 1500, 4}},
	} {
		if _, err := m.Apply(c.split); (err == nil) != c.ok {
			t.Errorf("%s: error %v", name, err)
		}
	}
	if !m.Equal(twiceSplitMap(t)) {
		t.Error("Apply changed its receiver")
	}
}

func TestAMapSurvivesEncoding(t *testing.T) {
	for format, m := range map[byte]*Map{formatUnsplit: EvenMap(1, 1, maxID), formatSplit: twiceSplitMap(t)} {
		b := m.Encode()
		if got, err := DecodeMap(b); err != nil || !got.Equal(m) || b[0] != format {
			t.Errorf("format %d was written as %d and read with error %v", format, b[0], err)
		}
		for i, damaged := range [][]byte{nil, b[:len(b)-1], append(b, 0), append([]byte{3}, b[1:]...), EvenMap(1, maxID+1).Encode()} {
			if _, err := DecodeMap(damaged); err == nil {
				t.Errorf("format %d: damaged input %d was accepted", format, i)
			}
		}
	}
}

func TestWithSplitsChecksThatTheyLeadToTheMap(t *testing.T) {
	want := twiceSplitMap(t)
	bare, err := NewMap(want.Version(), want.Shards(), want.Slots())
	if err != nil {
		t.Fatal(err)
	}
	splits := slices.Clone(want.Splits())
	if got, err := bare.WithSplits(splits); err != nil || !got.Equal(want) {
		t.Errorf("the ancestry was not restored; error: %v", err)
	}
	splits[1].Pivot++
	if _, err := bare.WithSplits(splits); err == nil {
		t.Error("a wrong pivot was accepted")
	}
}

func TestWithMapRepeatsOnlyWithANewerMap(t *testing.T) {
	live := NewLiveMap(EvenMap(1, 1, 2))
	var versions []uint64
	_, err := WithMap(live, func(m *Map) (int, error) {
		versions = append(versions, m.Version())
		live.Publish(twiceSplitMap(t))
		return 0, &Retired{Shard: 1, Version: 2}
	})
	if !slices.Equal(versions, []uint64{1, 3}) || !IsRetired(err) || !NothingDone(err) {
		t.Errorf("used the versions %v; error: %v", versions, err)
	}
}
