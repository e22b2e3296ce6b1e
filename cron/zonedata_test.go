package cron

import (
	"bytes"
	"encoding/binary"
	"os"
	"strings"
	"testing"
	"time"
)

func TestBuiltinDataHasTheRuleChangesOf2026(t *testing.T) {
	for want, zones := range map[string][]string{
		"2027-01-15T16:00:00Z": {"America/Vancouver", "Canada/Pacific"},
		"2027-01-15T15:00:00Z": {"America/Edmonton", "America/Inuvik", "America/Yellowknife", "Canada/Mountain"},
		"2027-01-15T14:00:00Z": {"America/Rainy_River", "America/Winnipeg", "Canada/Central"},
		"2027-01-15T13:00:00Z": {"America/Havana", "Cuba"},
		"2027-01-15T09:00:00Z": {"Africa/Casablanca", "Africa/El_Aaiun"},
	} {
		for _, zone := range zones {
			o, _ := mustCompile(t, Spec{Lines: []string{"0 9 * * *"}, Zone: zone}).Next(instant(t, "2027-01-15T00:00:00Z"))
			if got := o.At.Format(time.RFC3339); got != want {
				t.Errorf("09:00 in %s is %s, want %s", zone, got, want)
			}
		}
	}
}

// Stored jobs may use any name that a released version accepted.
func TestReleasedZoneNamesStillLoad(t *testing.T) {
	names, err := os.ReadFile("testdata/released-zones.txt")
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(names)) {
		if _, err := LoadZone(name); err != nil {
			t.Error(err)
		}
	}
}

func TestZoneDataSetsAreIndependent(t *testing.T) {
	data, err := NewZoneData("2099a", time.Time{}, map[string][]byte{"Europe/Berlin": zoneBytes(t, "Asia/Tokyo")})
	if err != nil {
		t.Fatal(err)
	}
	spec, from := Spec{Lines: []string{"0 9 * * *"}, Zone: "Europe/Berlin"}, instant(t, "2026-01-14T12:00:00Z")
	for d, want := range map[*ZoneData]int{data: 0, BuiltinZoneData(): 8} {
		s, err := d.Compile(spec)
		if err != nil {
			t.Fatal(err)
		}
		if o, _ := s.Next(from); o.At.Hour() != want {
			t.Errorf("with %s the next time is %v, want hour %d", d.Version(), o.At, want)
		}
	}
	if _, err := data.Load("Asia/Tokyo"); err == nil || !strings.Contains(err.Error(), "2099a") {
		t.Errorf("a zone that only the built-in data has: %v", err)
	}
}

func TestTruncatedZoneFilesAreRejected(t *testing.T) {
	file := zoneBytes(t, "Europe/Berlin")
	for size := range len(file) {
		if _, err := decodeZone("Europe/Berlin", file[:size]); err == nil || !strings.Contains(err.Error(), "truncated") {
			t.Fatalf("%d of %d bytes: %v", size, len(file), err)
		}
	}
}

// tzif builds a file for a zone that is at UTC, and alternates between offset and UTC at the transitions.
func tzif(version byte, leapSeconds uint32, offset int32, transitions ...int64) []byte {
	var out bytes.Buffer
	write := func(values ...any) {
		for _, v := range values {
			_ = binary.Write(&out, binary.BigEndian, v) // a Buffer does not fail
		}
	}
	h := tzifHeader{Magic: [4]byte([]byte(tzifMagic)), Version: version}
	write(h)
	h.LeapSeconds, h.Transitions, h.Types, h.Chars = leapSeconds, uint32(len(transitions)), 2, 2
	write(h, transitions)
	for i := range transitions {
		write(byte(1 - i%2))
	}
	write(int32(0), uint16(0), offset, uint16(0), []byte("X\x00"), make([]byte, 12*leapSeconds), []byte("\n\n"))
	return out.Bytes()
}

func TestUnusableZoneFilesAreRejected(t *testing.T) {
	const at = 1_800_000_000
	if _, err := decodeZone("Z", tzif('2', 0, 3600, at, at+7201)); err != nil {
		t.Fatal(err)
	}
	for want, file := range map[string][]byte{
		"not in TZif format": []byte("Europe/Berlin"),
		"version 1":          tzif(0, 0, 3600, at),
		"leap seconds":       tzif('2', 1, 3600, at),
		"out of order":       tzif('2', 0, 3600, at, at-daySeconds),
		"a day or more":      tzif('2', 0, daySeconds, at),
		"too short a time":   tzif('2', 0, 3600, at, at+7200),
	} {
		if _, err := NewZoneData("2099a", time.Time{}, map[string][]byte{"Z": file}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
