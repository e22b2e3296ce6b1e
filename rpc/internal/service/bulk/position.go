package bulk

import (
	"strconv"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
)

// The phases of a sync, in order.
const (
	// phaseCheck validates every job, and ends by storing the marker.
	phaseCheck = "check"
	phaseWrite = "write"
	phasePrune = "prune"
	phaseDone  = "done"
)

// position is where a sync continues. A resume token carries it to the next request. The token needs no protection: each nested call is
// validated and authorized, so a wrong one can only leave the caller's own set incomplete.
type position struct {
	phase string
	// index is the first job that remains to be checked or written.
	index int
	// page is the token of the next page to prune.
	page string
}

// positionOf returns the position at which a request begins.
func positionOf(req *carillonv1.SyncSchedulesRequest) (position, error) {
	if req.ResumeToken == "" {
		return position{phase: phaseCheck}, nil
	}
	phase, rest, _ := strings.Cut(req.ResumeToken, ".")
	if phase == phasePrune && !req.ValidateOnly && !req.Partial {
		return position{phase: phase, page: rest}, nil
	}
	index, err := strconv.Atoi(rest)
	isAllowed := phase == phaseCheck || phase == phaseWrite && !req.ValidateOnly
	if !isAllowed || err != nil || index < 0 || index >= len(req.Jobs) {
		return position{}, apierror.InvalidField("resume_token", "is not from a response to this request; omit it to start again")
	}
	return position{phase: phase, index: index}, nil
}

// token returns the resume token, which is empty at the end.
func (p position) token() string {
	switch p.phase {
	case phaseDone:
		return ""
	case phasePrune:
		return p.phase + "." + p.page
	}
	return p.phase + "." + strconv.Itoa(p.index)
}
