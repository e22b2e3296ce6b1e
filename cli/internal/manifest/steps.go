package manifest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const fieldSteps = "steps"

// maxSteps is the limit of every server. It also bounds the work of checkSteps.
const maxSteps = 100

var stepName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// ReadSteps reads the steps of one workflow from a file that has a list of them, or an object whose only field is "steps". If the
// file has problems, the error is of type Faults.
func ReadSteps(ctx context.Context, path string, options Options) ([]*carillonv1.Step, error) {
	r := &reading{options: options, budget: newBudget(defaultLimits), payloads: map[string][]byte{}}
	d, steps := r.decoder(ctx, path), &node{kind: list}
	err := r.file(ctx, d, func(n *node) error {
		if steps.items = append(steps.items, n); len(steps.items) > maxSteps {
			return errStop // checkSteps reports it
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case len(d.faults) > 0:
		return nil, d.faults
	case len(steps.items) == 1 && steps.items[0].get(fieldSteps) != nil:
		if len(steps.items[0].keys) > 1 {
			return nil, Faults{{File: path, Text: "has other fields beside steps; use 'carillon apply' for the file of a whole job"}}
		}
		steps = steps.items[0].get(fieldSteps)
	}
	decoded := d.steps(steps)
	if len(decoded) == 0 && len(d.faults) == 0 {
		d.fault(0, "", "has no steps")
	}
	if len(d.faults) > 0 {
		return nil, d.faults
	}
	return decoded, nil
}

// steps decodes and checks a list of steps. Each fault names its step.
func (d *decoder) steps(n *node) (steps []*carillonv1.Step) {
	if n.kind != list {
		d.fault(n.line, fieldSteps, "is %s; it must be a list such as [{name: first}, {name: second, after: [first]}]", n)
		return nil
	}
	before := len(d.faults)
	for i, item := range n.items[:min(len(n.items), maxSteps+1)] {
		step, path := new(carillonv1.Step), stepPath(n, i)
		if item.kind == mapping {
			item, step.Payload = d.takePayload(item, path, "step")
		}
		d.message(item, step.ProtoReflect(), path)
		steps = append(steps, step)
	}
	if len(d.faults) == before {
		d.checkSteps(steps, n)
	}
	return steps
}

// stepPath returns the path of a step: steps.NAME or, if it has no valid name, steps[INDEX].
func stepPath(steps *node, i int) string {
	if name := steps.items[i].get("name"); name != nil && name.kind == text && stepName.MatchString(name.text) {
		return join(fieldSteps, name.text)
	}
	return fmt.Sprintf("%s[%d]", fieldSteps, i)
}

// checkSteps reports mistakes in the graph. The server finds them too, but only one at a time, and without their lines.
func (d *decoder) checkSteps(steps []*carillonv1.Step, n *node) {
	fault := func(i int, field, format string, args ...any) {
		at := n.items[i]
		if value := at.get(field); value != nil {
			at = value
		}
		d.fault(at.line, join(stepPath(n, i), field), format, args...)
	}
	if len(steps) > maxSteps {
		d.fault(n.items[maxSteps].line, stepPath(n, maxSteps), "exceeds the limit of %d steps", maxSteps)
		return
	}
	g := stepGraph{}
	for i, s := range steps {
		switch {
		case !stepName.MatchString(s.Name):
			fault(i, "name", "must be 1 to 64 letters, digits, hyphens or underscores")
		case g[s.Name] != nil:
			fault(i, "name", "is already used on line %d", n.items[slices.Index(steps, g[s.Name])].line)
		default:
			g[s.Name] = s
		}
	}
	for i, s := range steps {
		chains := g.ancestors(s)
		if cycle, ok := chains[s.Name]; ok {
			fault(i, "after", "forms a cycle: %s", strings.Join(cycle, " after "))
		}
		check := func(field string, names ...string) {
			for _, name := range names {
				if g[name] == nil {
					fault(i, field, "names the unknown step %q", cut(name))
				} else if chains[name] == nil {
					fault(i, field, "reads the result of %q but does not wait for it; add that step to after", name)
				}
			}
		}
		check("after", s.After...)
		check("payloadFrom", s.PayloadFrom...)
		if s.ForEach != "" {
			check("forEach", s.ForEach)
		}
	}
}

// stepGraph holds the steps of a workflow by name.
type stepGraph map[string]*carillonv1.Step

// ancestors maps each step that s waits for, even indirectly, to the shortest chain of names that leads from s to it.
func (g stepGraph) ancestors(s *carillonv1.Step) map[string][]string {
	chains := map[string][]string{}
	var queue []string
	visit := func(chain, after []string) {
		for _, name := range after {
			if g[name] != nil && chains[name] == nil {
				chains[name], queue = append(slices.Clip(chain), name), append(queue, name)
			}
		}
	}
	for visit([]string{s.Name}, s.After); len(queue) > 0; queue = queue[1:] {
		visit(chains[queue[0]], g[queue[0]].After)
	}
	return chains
}
