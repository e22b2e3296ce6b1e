package values

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

type order struct {
	At      time.Time
	Cents   int64
	Raw     []byte
	Note    *string
	Extra   map[string]any
	Payment fmt.Stringer
	Hidden  struct{ id int }
	Skipped any `json:"-"`
}

func TestChangeNamesWhatWouldNotArrive(t *testing.T) {
	for want, value := range map[string]order{
		"<nil>":                        {At: time.Now(), Cents: 1 << 60, Raw: []byte{0xff}, Extra: map[string]any{"a": []any{1 << 53, nil, "é"}}, Skipped: order{}},
		"Note: the invalid UTF-8":      {Note: new("\xff")},
		"Extra: an integer above 2^53": {Extra: map[string]any{"id": []int64{1<<53 + 1}}},
		"Extra: a time.Time":           {Extra: map[string]any{"at": time.Now()}},
		"Extra: a values.order":        {Extra: map[string]any{"other": &order{}}},
		"Extra: an integer above":      {Extra: map[string]any{"id": json.Number("9007199254740993")}},
		"Extra: a map[int]bool":        {Extra: map[string]any{"set": map[int]bool{1: true}}},
		"Hidden: a struct":             {Hidden: struct{ id int }{1}},
		"Payment: the interface":       {Payment: time.Second},
	} {
		if got := fmt.Sprint(checkUnchanged(value)); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRoundingFindsOnlyIntegersThatAnInterfaceChanges(t *testing.T) {
	for text, isRounded := range map[string]bool{
		`{"Extra":{"ids":[1,-9007199254740993]}}`:                         true,
		`{"Cents":9007199254740993,"Extra":{"n":9007199254740992}}`:       false,
		`{"Extra":{"id":"9007199254740993","ratio":0.10000000000000001}}`: false,
	} {
		if err := checkRounding[order]([]byte(text)); (err != nil) != isRounded {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestUnmarshalSeparatesUnknownFieldsFromErrors(t *testing.T) {
	for text, want := range map[string]struct{ isUnknown, isError bool }{
		`{"Cents":5}`:           {},
		"{\"Cents\":5}\n":       {},
		`{"New":1,"Cents":5}`:   {isUnknown: true},
		`{"New":1,"Cents":"5"}`: {isError: true},
		`{"Cents":5} 6`:         {isError: true},
		``:                      {isError: true},
	} {
		got, unknown, err := unmarshalChecked[order]([]byte(text))
		if (unknown != nil) != want.isUnknown || (err != nil) != want.isError || err == nil && got.Cents != 5 {
			t.Errorf("%q: %d cents, unknown %v, error %v", text, got.Cents, unknown, err)
		}
	}
}
