package cluster

import (
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// survivalRows is the table of the failures that the cluster would survive. Each gap is followed by its remedy.
func survivalRows(all []*carillonv1.Survival) [][]string {
	rows := [][]string{{"LOSS OF", "SURVIVES", "DETAIL"}}
	for _, s := range all {
		if scope := cell.EnumOrDash(s.Scope); s.Survives {
			rows = append(rows, []string{scope, "yes", s.Detail})
		} else {
			rows = append(rows, []string{scope, "no", s.Detail}, []string{"", "", s.Remedy + ":"}, []string{"", "", "  " + s.Command})
		}
	}
	return rows
}
