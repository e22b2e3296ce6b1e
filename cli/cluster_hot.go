package cli

import (
	"fmt"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// shareText formats a tenant's or fairness key's percentage of the last minute's starts.
func shareText(h *carillonv1.HotSpot, all *carillonv1.HotSpots) string {
	return fmt.Sprintf("%d %%", h.GetStarted()*100/max(all.GetStarted(), h.GetStarted(), 1))
}

func hotTenantRows(hot *carillonv1.HotSpots) [][]string {
	rows := [][]string{{"HOT TENANT", "STARTED", "SHARE", "READY"}}
	for _, h := range hot.GetTenants() {
		rows = append(rows, []string{h.GetTenant(), fmt.Sprint(h.GetStarted()), shareText(h, hot), fmt.Sprint(h.GetReady())})
	}
	return rows
}

func hotKeyRows(hot *carillonv1.HotSpots) [][]string {
	rows := [][]string{{"HOT KEY", "TENANT", "QUEUE", "STARTED", "SHARE", "READY"}}
	for _, h := range hot.GetFairnessKeys() {
		rows = append(rows, []string{
			h.GetFairnessKey(), h.GetTenant(), h.GetQueue(), fmt.Sprint(h.GetStarted()), shareText(h, hot), fmt.Sprint(h.GetReady()),
		})
	}
	return rows
}
