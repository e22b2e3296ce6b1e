package userinput

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// check compares a result with want or, if want begins with "!", looks for the rest of it in err.
func check(t *testing.T, input, got string, err error, want string) {
	t.Helper()
	if cause, isError := strings.CutPrefix(want, "!"); isError {
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %s, %v; want an error with %q", input, got, err, cause)
		}
	} else if err != nil || got != want {
		t.Errorf("%s: got %s, %v; want %s", input, got, err, want)
	}
}

func TestDurationsAreReadOrRefusedWithTheCause(t *testing.T) {
	for input, want := range map[string]string{
		"0": "0s", "1m": "1m0s", "-1d12h": "-36h0m0s", "+1w": "168h0m0s", "1.5d": "36h0m0s", "1h 30 min": "1h30m0s", "2 Days": "48h0m0s",
		"1d1.5ms": "24h0m0.0015s", "1d2us": "24h0m0.000002s", "pt0.5s": "500ms", "P0Y0M1DT1H": "25h0m0s", "P2W": "336h0m0s",
		"106751d": "2562024h0m0s", "106752d": "!292 years", "106751d24h": "!292 years",
		"300": "!no unit", "1h30": "!no unit", "1M": "!minutes or months", "P1M": "!vary in length", "1y": "!vary in length",
		"": "!not a duration", "P": "!not a duration", "PT": "!not a duration", "--1d": "!not a duration", "1.2.3s": "!not a duration",
		"1,5h": "!not a duration", "2027-01-05": "!not a duration",
	} {
		d, err := ParseDuration(input)
		check(t, input, d.String(), err, want)
	}
}

func TestTimesAreReadOrRefusedWithTheCause(t *testing.T) {
	const berlin = "Europe/Berlin"
	for _, c := range []struct{ input, zone, want string }{
		{"2027-01-05t08:00z", "", "2027-01-05T08:00:00Z"},
		{"2027-01-05 9:00:00,5 +01", "", "2027-01-05T08:00:00.5Z"},
		{"2027-01-05 08:00 UTC", "", "2027-01-05T08:00:00Z"},
		{"2027-07-05T09:00:00.25", berlin, "2027-07-05T07:00:00.25Z"},
		{"2027-01-05", berlin, "2027-01-04T23:00:00Z"},
		{"2027-10-31T02:30+01:00[Europe/Berlin]", "", "2027-10-31T01:30:00Z"},
		{"2027-03-28T03:00", berlin, "2027-03-28T01:00:00Z"},
		{"2027-03-28T02:00", berlin, "!skips it"},
		{"2027-10-31T02:00", berlin, "!write 2027-10-31T02:00:00+02:00 or 2027-10-31T02:00:00+01:00"},
		{"2027-01-05T09:00Z", berlin, "!Europe/Berlin is at +01:00"},
		{"2027-01-05T09:00", "", "!no time zone"},
		{"2027-01-05T09:00", "Mars/Base", "!Mars/Base"},
		{"2027-01-05 09:00 PM", berlin, "!does not identify a time zone"},
		{"2027-02-30 09:00Z", "", "!not a valid date"},
		{"9999-01-05 09:00", berlin, "!outside the years"},
		{"05/01/2027", "", "!RFC 3339"},
	} {
		at, err := ParseAt(c.input, c.zone)
		check(t, c.input, at.UTC().Format(time.RFC3339Nano), err, c.want)
	}
}

func TestBase64MustEncodeBackToItself(t *testing.T) {
	for input, want := range map[string]bool{
		"": true, "+/8=": true, "+/8": true, "-_8=": true, "-_8": true, "aGVs\r\nbG8=\n": true,
		"user-42": false, "cleanup": false, "+_8=": false, "aGk==": false, "aGl=": false,
	} {
		if _, ok := ParseBase64(input); ok != want {
			t.Errorf("%q: accepted is %v", input, ok)
		}
	}
}

func TestDecimalChangesOnlyLeadingZeros(t *testing.T) {
	for input, want := range map[string]string{"010": "10", "-008": "-8", "000": "0", "100": "100", "0x10": "0x10", "01.0": "01.0", "": ""} {
		check(t, input, Decimal(input), nil, want)
	}
}

func TestCanonicalJSONIsNotCopied(t *testing.T) {
	data := []byte(`{"id":"a","schedule":{"cron":{"lines":["@daily"],"zone":"UTC","start":"2027-01-05T08:00:00Z"}},` +
		`"lease":"300s","retention":"315576000000s","overlap":"OVERLAP_SKIP","catchUp":2,"payload":"aGk=","retry":null}`)
	doc, err := Canonical(data, new(carillonv1.JobSpec).ProtoReflect().Descriptor())
	if err != nil || &doc.JSON[0] != &data[0] {
		t.Errorf("got %s, %v", doc.JSON, err)
	}
}

func TestAnUnknownEnumNumberIsRefusedWithItsField(t *testing.T) {
	_, err := Canonical([]byte(`{"overlap":9}`), new(carillonv1.JobSpec).ProtoReflect().Descriptor())
	if err == nil || err.Path != "overlap" {
		t.Errorf("got %v", err)
	}
}

// Rewriting keeps JSON valid, and does not change the meaning of what protojson already reads.
func FuzzCanonical(f *testing.F) {
	for _, seed := range []string{
		`{"schedule":{ "zone" : "UTC" , "cron":["a"]},"lease":"1d"}`, `{"schedule":{"at":"2027-01-05","zone":"UTC"}}`,
		`{"payloadJson":{"a":"\\\""},"le\u0061se":"1.5s"}`, `{"schedule":{"every":"1h"},"payload":"aGk","retention":"+.5s"}`,
	} {
		for end := range len(seed) + 1 {
			f.Add([]byte(seed[:end]))
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var before, after carillonv1.JobSpec
		doc, invalid := Canonical(data, before.ProtoReflect().Descriptor())
		if invalid != nil {
			return
		}
		err := protojson.Unmarshal(doc.JSON, &after)
		if json.Valid(data) && !json.Valid(doc.JSON) {
			t.Fatalf("%s became %s", data, doc.JSON)
		}
		if err != nil {
			doc.Relocate(err.Error())
		}
		if protojson.Unmarshal(data, &before) == nil {
			if before.PayloadJson = after.PayloadJson; err != nil || !proto.Equal(&before, &after) {
				t.Fatalf("%s became %s: %v", data, doc.JSON, err)
			}
		}
	})
}
