package observe

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// watchZones checks whether the loss of one zone would stop a shard that this node leads or, if this node has a member of the
// control plane, the control plane.
func (mo *Monitor) watchZones() {
	voters := map[uint32][]string{}
	for _, s := range mo.Local.Host.Status() {
		if !s.Established {
			continue
		}
		stores := mo.Placement.ReplicaStores(s)
		for _, id := range s.Conf.Voters {
			voters[s.Shard] = append(voters[s.Shard], stores[id])
		}
	}
	message := zoneMajorities(mo.Peers.Records(), voters, mo.ControlMembers())
	mo.Alarms.Set("zone-majority", message != "", message)
}

// zoneMajorities describes the zones that hold a majority of the control plane's members or of a shard's voters, which are given as
// stores. It returns "" if there are none. A locality that names only a region is not a zone.
func zoneMajorities(stores []control.StoreRecord, voters map[uint32][]string, members []control.Member) string {
	localityOf := map[string]control.Locality{}
	for _, s := range stores {
		localityOf[s.UUID] = s.Locality
	}
	shardsOf := map[string][]string{}
	for _, shard := range slices.Sorted(maps.Keys(voters)) {
		var localities []control.Locality
		for _, store := range voters[shard] {
			localities = append(localities, localityOf[store])
		}
		if l, ok := control.MajorityZone(localities); ok && l.Zone != "" {
			shardsOf[l.String()] = append(shardsOf[l.String()], fmt.Sprint(shard))
		}
	}
	var parts []string
	if l, ok := control.MajorityZone(control.VoterLocalities(stores, members)); ok && l.Zone != "" {
		parts = append(parts, fmt.Sprintf("losing %s would stop the control plane", l))
	}
	for _, zone := range slices.Sorted(maps.Keys(shardsOf)) {
		parts = append(parts, fmt.Sprintf("losing %s would stop shard %s", zone, alarm.Join(shardsOf[zone])))
	}
	if unlocated := control.Unlocated(stores); len(parts) > 0 && len(unlocated) > 0 {
		parts = append(parts, "nothing is spread over zones until these nodes have a --locality: "+alarm.Join(unlocated))
	}
	return strings.Join(parts, "; ")
}
