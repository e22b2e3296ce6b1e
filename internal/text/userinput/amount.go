package userinput

import (
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ParseRate parses a count and a period, such as 100/s or 5/10m.
func ParseRate(text string) (*carillonv1.Rate, error) {
	number, per, _ := strings.Cut(text, "/")
	starts, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
	per = strings.TrimSpace(per)
	if per != "" && strings.Trim(per, "0123456789.") == per {
		per = "1" + per
	}
	length, errPer := ParseDuration(per)
	if err != nil || errPer != nil {
		return nil, valueError(text, "is not a rate; give a count and a period, such as 100/s, 10/m or 5/10m")
	}
	return &carillonv1.Rate{Starts: uint32(starts), Per: durationpb.New(length)}, nil
}

// sizeUnits lists the suffixes of sizes, longest first.
var sizeUnits = []struct {
	name  string
	bytes uint64
}{
	{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40}, {"kB", 1e3}, {"MB", 1e6}, {"GB", 1e9}, {"TB", 1e12}, {"B", 1}, {"", 1},
}

// ParseSize parses a number of bytes such as 2GiB, 500MB or 4096.
func ParseSize(text string) (uint64, error) {
	text = strings.TrimSpace(text)
	for _, unit := range sizeUnits {
		number, ok := strings.CutSuffix(text, unit.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 64)
		if err == nil && n <= math.MaxUint64/unit.bytes {
			return n * unit.bytes, nil
		}
		break
	}
	return 0, valueError(text, "is not a size; give a whole number and a unit, such as 2GiB, 500MB or 4096")
}
