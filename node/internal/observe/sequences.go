package observe

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// watchSequences checks the shards led by this node for sequences whose head is a dead letter. The message names no job, because
// its readers may lack access to the tenant.
func (mo *Monitor) watchSequences() {
	var stalled uint64
	current := mo.Local.Map.Current()
	for _, s := range mo.Local.Host.Status() {
		if !s.Established || !current.Has(s.Shard) {
			continue
		}
		r := store.NewReader(mo.Local.Engine, s.Shard)
		if err := shard.CatchCorrupt(func() { stalled += rows.ReadMeta(r).GetStalledSequences() }); err != nil || r.Err() != nil {
			return // a partial count must not clear the alarm
		}
	}
	mo.Alarms.Set("sequence-stalled", stalled > 0, fmt.Sprintf("sequences stopped by a dead letter: %d; requeue or purge those dead letters; "+
		"find them with 'carillon dead-letters list', and the jobs behind them with 'carillon executions list --state blocked'", stalled))
}
