package staleness

import (
	"net/http"
	"testing"
	"time"
)

func TestTheHeaderNeverUnderstatesAnAge(t *testing.T) {
	for sent, want := range map[Age]Age{
		{}:                                      {},
		{Duration: 1}:                           {Duration: time.Millisecond},
		{Duration: time.Hour}:                   {Duration: time.Hour},
		Unknown.Worse(Age{Duration: time.Hour}): Unknown,
	} {
		h := http.Header{}
		if Write(h, sent); Read(h) != want {
			t.Errorf("%+v arrived as %+v, want %+v", sent, Read(h), want)
		}
	}
}

func TestAMalformedHeaderIsAnUnknownAge(t *testing.T) {
	for _, value := range []string{"", "-1", "1.5", "soon", "9223372036855"} {
		if got := Read(http.Header{Header: {value}}); got != Unknown {
			t.Errorf("%q was read as %+v", value, got)
		}
	}
}
