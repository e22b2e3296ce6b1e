package shard

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// division is a list of commands in which each command for a retired shard has been replaced by its parts for the two children. A
// child may be retired too, and its part is then divided again.
type division struct {
	parts  []Command
	wholes []whole
}

// whole is one of the original commands. It has no part if err is set, two if toOther is set, and otherwise one.
type whole struct {
	err error
	// toOther says of each item whether it is in the other child's part, which follows the heir's.
	toOther []bool
}

func divide(m *Map, cmds []Command) (d division) {
	for _, c := range cmds {
		var w whole
		if s, isRetired := m.SplitOf(c.Shard); isRetired {
			w = d.addParts(s, c.Command)
		} else {
			d.parts = append(d.parts, c)
		}
		d.wholes = append(d.wholes, w)
	}
	return d
}

// addParts adds the parts of a command for the parent of s.
func (d *division) addParts(s Split, cmd *storagev1.Command) whole {
	slots := slotsOf(cmd)
	toOther := each(slots, func(slot uint16) bool { return s.ChildOf(slot) == s.Other })
	switch {
	case len(slots) == 0:
		return whole{err: &Retired{Shard: s.Parent, Version: s.Version}}
	case !slices.Contains(toOther, !toOther[0]):
		d.parts = append(d.parts, Command{Shard: s.ChildOf(slots[0]), Command: cmd})
		return whole{}
	}
	d.parts = append(d.parts,
		Command{Shard: s.Heir, Command: partOf(cmd, func(i int) bool { return !toOther[i] })},
		Command{Shard: s.Other, Command: partOf(cmd, func(i int) bool { return toOther[i] })})
	return whole{toOther: toOther}
}

// merge turns the outcomes of the parts into those of the original commands.
func (d *division) merge(parts []Outcome) []Outcome {
	outcomes := make([]Outcome, len(d.wholes))
	for i, w := range d.wholes {
		switch {
		case w.err != nil:
			outcomes[i].Err = w.err
		case w.toOther == nil:
			outcomes[i], parts = parts[0], parts[1:]
		default:
			outcomes[i], parts = w.merge(parts[0], parts[1]), parts[2:]
		}
	}
	return outcomes
}

// merge combines the children's outcomes. The command fails without effect, or is refused, only if both parts had no effect.
func (w whole) merge(heir, other Outcome) Outcome {
	hadNoEffect := func(o Outcome) bool { return o.Result.Refusal != nil || NothingDone(o.Err) }
	switch {
	case hadNoEffect(heir) && hadNoEffect(other) && other.Err != nil:
		return other
	case hadNoEffect(heir) && hadNoEffect(other):
		return heir
	case heir.Err != nil:
		return Outcome{Err: PartlyDone(heir.Err)}
	case other.Err != nil:
		return Outcome{Err: PartlyDone(other.Err)}
	}
	items := make([]result.Item, len(w.toOther))
	for i, toOther := range w.toOther {
		from := &heir.Result
		if toOther {
			from = &other.Result
		}
		switch {
		case from.Refusal != nil:
			items[i].Refusal = from.Refusal
		case len(from.Items) == 0:
			return Outcome{Err: fmt.Errorf("merge the results of a split shard: item %d has no result", i)}
		default:
			items[i], from.Items = from.Items[0], from.Items[1:]
		}
	}
	return Outcome{Result: result.Result{Items: items}}
}
