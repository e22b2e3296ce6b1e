package archive

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	"github.com/carillon-scheduler/carillon/shard"
)

// This file assigns the shards of a continuous archive to the nodes that restore them, and reads and writes the file that tells each
// machine. A RestorePlan is not modified after it is made.

const (
	// PlanFormat is the version of the file that this package writes, and the newest that it reads.
	PlanFormat = 1
	// maxBytes limits the size of the file.
	maxBytes = 1 << 20
)

// RestorePlan says which node restores which shards, from where and to what time. It contains no secrets.
type RestorePlan struct {
	Format int `json:"format"`
	// Location is where the writer of the plan found the archive. Archive and History are ids.
	Location string    `json:"location"`
	Archive  string    `json:"archive"`
	History  string    `json:"history"`
	Time     time.Time `json:"time"`
	// Nodes begins with the one that creates the control plane.
	Nodes []PlanNode `json:"nodes"`
}

// PlanNode is one node's part of a plan.
type PlanNode struct {
	Name   string   `json:"name"`
	Shards []uint32 `json:"shards"`
	// Bytes estimates the size of the shards in the archive, without their logs. It only informs the operator.
	Bytes int64 `json:"bytes"`
}

// ParseNodeNames parses a comma-separated list of at least two node names.
func ParseNodeNames(text string) (names []string, err error) {
	for name := range strings.SplitSeq(text, ",") {
		names = append(names, strings.TrimSpace(name))
	}
	if len(names) < 2 {
		return nil, errors.New("a plan needs at least two nodes; restore onto one with --data")
	}
	return names, checkNames(names)
}

// checkNames applies the rules of 'serve --name'.
func checkNames(names []string) error {
	for i, name := range names {
		switch {
		case name == "" || len(name) > 64 || strings.ContainsAny(name, ",= \t"):
			return fmt.Errorf("%q is not a node name, which has 1 to 64 characters and no commas, equal signs or spaces", name)
		case slices.Contains(names[:i], name):
			return fmt.Errorf("node %q is listed twice", name)
		}
	}
	return nil
}

// AssignShards distributes the shards that p restores over the named nodes. The largest shard goes first, each to the node with the
// fewest bytes so far.
func AssignShards(p Plan, names []string) []PlanNode {
	nodes := make([]PlanNode, len(names))
	for i, name := range names {
		nodes[i] = PlanNode{Name: name, Shards: []uint32{}}
	}
	sizes, shards := sizesOf(p), slices.Clone(p.Map.Shards())
	slices.SortStableFunc(shards, func(a, b uint32) int { return cmp.Compare(sizes[b], sizes[a]) })
	for _, id := range shards {
		least := &nodes[0]
		for i := range nodes {
			if nodes[i].Bytes < least.Bytes {
				least = &nodes[i]
			}
		}
		least.Shards, least.Bytes = append(least.Shards, id), least.Bytes+max(1, sizes[id])
	}
	for _, n := range nodes {
		slices.Sort(n.Shards)
	}
	return nodes
}

// sizesOf returns the size of each shard's base. A child without a base counts as half of its parent.
func sizesOf(p Plan) map[uint32]int64 {
	sizes := map[uint32]int64{}
	for _, step := range p.Steps { // parents come first
		if step.Base != nil {
			sizes[step.Shard] = step.Base.File.Size
		} else if birth, ok := p.Map.BirthOf(step.Shard); ok {
			sizes[step.Shard] = sizes[birth.Parent] / 2
		}
	}
	return sizes
}

// ID is a digest of everything that the nodes of one cluster must agree on. It ignores the location, the layout of the file, and
// nodes without shards.
func (p RestorePlan) ID() string {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q %q %d", p.Archive, p.History, p.Time.UnixMilli())
	for _, n := range p.Holders() {
		fmt.Fprintf(sum, " %q %d", n.Name, slices.Sorted(slices.Values(n.Shards)))
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:8])
}

// Holders returns the nodes that have shards.
func (p RestorePlan) Holders() []PlanNode {
	return slices.DeleteFunc(slices.Clone(p.Nodes), func(n PlanNode) bool { return len(n.Shards) == 0 })
}

// Node returns the part of a node. The error lists the plan's nodes.
func (p RestorePlan) Node(name string) (PlanNode, error) {
	if i := slices.Index(p.names(), name); i >= 0 {
		return p.Nodes[i], nil
	}
	return PlanNode{}, fmt.Errorf("the plan has no node %q; its nodes are %s", name, strings.Join(p.names(), ", "))
}

func (p RestorePlan) names() (names []string) {
	for _, n := range p.Nodes {
		names = append(names, n.Name)
	}
	return names
}

// CheckMap returns an error unless the plan assigns exactly the shards of m.
func (p RestorePlan) CheckMap(m *shard.Map) error {
	assigned := map[uint32]bool{}
	for _, n := range p.Nodes {
		for _, id := range n.Shards {
			if assigned[id] = true; !m.Has(id) {
				return fmt.Errorf("the plan assigns shard %d to %s, but the cluster had no such shard at the plan's time", id, n.Name)
			}
		}
	}
	for _, id := range m.Shards() {
		if !assigned[id] {
			return fmt.Errorf("the plan assigns shard %d to no node", id)
		}
	}
	return nil
}

func (p RestorePlan) validate() error {
	switch {
	case p.Archive == "":
		return errors.New(`"archive" is missing`)
	case p.History == "":
		return errors.New(`"history" is missing`)
	case p.Time.IsZero():
		return errors.New(`"time" is missing`)
	case len(p.Nodes) == 0:
		return errors.New(`"nodes" is missing`)
	case len(p.Nodes[0].Shards) == 0:
		return fmt.Errorf("the first node, %q, creates the control plane and needs at least one shard", p.Nodes[0].Name)
	}
	owners := map[uint32]string{}
	for _, n := range p.Nodes {
		for _, id := range n.Shards {
			if other, ok := owners[id]; ok {
				return fmt.Errorf("shard %d is assigned twice, to %q and to %q", id, other, n.Name)
			}
			owners[id] = n.Name
		}
	}
	return checkNames(p.names())
}

// ReadRestorePlan reads and checks a plan file.
func ReadRestorePlan(path string) (RestorePlan, error) {
	text, err := usertext.ReadFile(path, maxBytes)
	if err != nil {
		return RestorePlan{}, err
	}
	p, err := decode(text)
	if err != nil {
		return RestorePlan{}, fmt.Errorf("%s is not a valid restore plan: %w", path, err)
	}
	return p, nil
}

func decode(text []byte) (p RestorePlan, err error) {
	if err := usertext.CheckUTF8(text); err != nil {
		return p, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(&p) // it continues after an unknown field, so a newer format is recognized
	var syntax *json.SyntaxError
	var wrongType *json.UnmarshalTypeError
	lineAt := func(offset int64) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }
	switch {
	case p.Format > PlanFormat:
		return p, fmt.Errorf("it has format %d, and this binary reads up to %d; use the release that wrote it", p.Format, PlanFormat)
	case errors.Is(err, io.EOF):
		return p, errors.New("it is empty")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return p, errors.New("it is truncated")
	case errors.As(err, &syntax):
		return p, fmt.Errorf("line %d: %w", lineAt(syntax.Offset), err)
	case errors.As(err, &wrongType):
		return p, fmt.Errorf("line %d: %q cannot be a JSON %s", lineAt(wrongType.Offset), cmp.Or(wrongType.Field, "the plan"), wrongType.Value)
	case errors.As(err, new(*time.ParseError)):
		return p, errors.New(`"time" is not an RFC 3339 time such as 2026-01-31T09:00:00Z`)
	case err != nil:
		return p, err
	case len(bytes.TrimSpace(text[decoder.InputOffset():])) > 0:
		return p, fmt.Errorf("line %d: text follows the plan", lineAt(decoder.InputOffset()))
	case p.Format < 1:
		return p, errors.New(`"format" is missing`)
	}
	return p, p.validate()
}

// Write creates a plan file. It fails with an error that matches fs.ErrExist rather than replace a file.
func (p RestorePlan) Write(path string) error {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Create(path, append(text, '\n'), 0o644)
}
