package control

import (
	"strings"
	"testing"
)

func TestParseLocality(t *testing.T) {
	longest := strings.Repeat("z", 63)
	for text, want := range map[string]Locality{
		"":                               {},
		"region=eu-west,zone=eu-west-1a": {Region: "eu-west", Zone: "eu-west-1a"},
		"zone=Rack_1.2, region=eu":       {Region: "eu", Zone: "Rack_1.2"},
		"region=eu":                      {Region: "eu"},
		"zone=" + longest:                {Zone: longest},
	} {
		got, err := ParseLocality(text)
		must(t, err)
		equal(t, got, want)
		again, err := ParseLocality(got.String())
		must(t, err)
		equal(t, again, want)
	}
}

func TestParseLocalityNamesTheMistake(t *testing.T) {
	for text, want := range map[string]string{
		"eu-west-1a":                      `"eu-west-1a" is neither region=NAME nor zone=NAME`,
		"rack=1":                          `"rack=1" is neither`,
		"zone":                            `"zone" is neither`,
		"zone=a,":                         `"" is neither`,
		"zone=a,zone=b":                   "the zone is given twice",
		"region=,zone=a":                  `the region "" must have 1 to 63`,
		"zone=$(ZONE)":                    `the zone "$(ZONE)" must have`,
		"zone=a\nb":                       `the zone "a\nb" must have`,
		"zone=" + strings.Repeat("z", 64): "must have 1 to 63",
	} {
		if _, err := ParseLocality(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseLocality(%q) = %v, want an error with %q", text, err, want)
		}
	}
}
