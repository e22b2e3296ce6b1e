package clock

import (
	"os"
	"strconv"
	"strings"
)

// stepFile is empty in production. Tests that run real processes set it to a file name with go build -ldflags -X. The
// number of milliseconds in that file is added to the wall clock, which simulates a step without setting the system clock.
var stepFile string

// stepped offsets the wall clock by the amount in stepFile.
type stepped struct{ Sources }

func (s stepped) Wall() int64 {
	text, err := os.ReadFile(stepFile)
	if err != nil {
		return s.Sources.Wall()
	}
	ms, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		panic("clock: " + stepFile + ": " + err.Error())
	}
	return s.Sources.Wall() + ms*1e6
}
