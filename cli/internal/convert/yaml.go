package convert

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

const (
	// nodeCost is what visiting a YAML value counts toward maxResultBytes, in addition to its text. It bounds the work that
	// aliases can cause.
	nodeCost = 32
	// maxNesting bounds how deeply merge keys and lists of manifests may nest.
	maxNesting = 16
)

// yamlWalk reads the values of one manifest, and keeps the first that has the wrong type.
type yamlWalk struct {
	*conversion
	err error
}

func (w *yamlWalk) fail(n *yaml.Node, format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("%s (line %d)", fmt.Sprintf(format, args...), n.Line)
	}
}

// visit follows an alias and counts the value. It returns nil for null, and once a limit is exceeded.
func (w *yamlWalk) visit(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n == nil {
		return nil
	}
	if w.spent += nodeCost + len(n.Value); n.ShortTag() == "!!null" || w.overLimit() != nil {
		return nil
	}
	return n
}

// object is a YAML mapping. Reading a field removes it, so what remains at the end was not carried over.
type object struct {
	walk *yamlWalk
	// path ends with a dot, unless it is empty.
	path   string
	fields map[string]field
}

type field struct {
	line  int
	value *yaml.Node
}

// object reads a mapping. If n is nil, the object has no fields.
func (w *yamlWalk) object(path string, n *yaml.Node) *object {
	o := &object{walk: w, path: path, fields: map[string]field{}}
	o.merge(n, 0)
	return o
}

// merge adds the fields of a mapping that o does not have yet, and then those of its merge keys.
func (o *object) merge(n *yaml.Node, depth int) {
	if n = o.walk.visit(n); n == nil {
		return
	}
	if n.Kind != yaml.MappingNode || depth > maxNesting {
		o.walk.fail(n, "%s must be a mapping, with at most %d levels of merge keys", strings.TrimSuffix(o.path, "."), maxNesting)
		return
	}
	var merged []*yaml.Node
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := o.walk.visit(pair[0]), o.walk.visit(pair[1])
		if key == nil {
			continue
		}
		switch _, twice := o.fields[key.Value]; {
		case key.Value == "<<" && value != nil && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.Value == "<<":
			merged = append(merged, value)
		case !twice:
			o.fields[key.Value] = field{key.Line, value}
		case depth == 0:
			o.walk.fail(key, "%s%.64s is set twice", o.path, key.Value)
		}
	}
	for _, other := range merged {
		o.merge(other, depth+1)
	}
}

// take removes a field and returns its value, or nil if it is absent or null.
func (o *object) take(name string) *yaml.Node {
	n := o.fields[name].value
	delete(o.fields, name)
	return n
}

// ignore removes fields that need no note.
func (o *object) ignore(names ...string) {
	for _, name := range names {
		delete(o.fields, name)
	}
}

func (o *object) object(name string) *object { return o.walk.object(o.path+name+".", o.take(name)) }

func (o *object) text(name string) string { return o.scalar(name, o.take(name)) }

func (o *object) scalar(name string, n *yaml.Node) string {
	if n = o.walk.visit(n); n == nil {
		return ""
	}
	if n.Kind != yaml.ScalarNode {
		o.walk.fail(n, "%s%.64s must be a single value", o.path, name)
	}
	return n.Value
}

func (o *object) list(name string) []*yaml.Node {
	n := o.take(name)
	if n == nil {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		o.walk.fail(n, "%s%s must be a list", o.path, name)
		return nil
	}
	o.walk.spent += nodeCost * len(n.Content)
	return n.Content
}

func (o *object) texts(name string) (texts []string) {
	for _, item := range o.list(name) {
		texts = append(texts, o.scalar(name, item))
	}
	return texts
}

// number reads a whole number that is not negative. It returns false if the field is absent.
func (o *object) number(name string) (int64, bool) {
	n := o.take(name)
	if n == nil {
		return 0, false
	}
	// Base 0 follows YAML 1.1, which Kubernetes uses: a leading zero means octal.
	number, err := strconv.ParseInt(o.scalar(name, n), 0, 64)
	if err != nil || number < 0 {
		o.walk.fail(n, "%s%s must be a whole number that is not negative", o.path, name)
		return 0, false
	}
	return number, true
}

func (o *object) boolean(name string) bool {
	n := o.take(name)
	if n == nil {
		return false
	}
	value, ok := parseBool(o.scalar(name, n))
	if !ok {
		o.walk.fail(n, "%s%s must be true or false", o.path, name)
	}
	return value
}

// names returns the names of the remaining fields in order.
func (o *object) names() []string { return slices.Sorted(maps.Keys(o.fields)) }

// noteRest notes each remaining field that has a value.
func (o *object) noteRest() {
	for _, name := range o.names() {
		if f := o.fields[name]; f.value != nil && (f.value.Value != "" || len(f.value.Content) > 0) {
			o.walk.note(f.line, "%s%.64s is not carried over", o.path, name)
		}
	}
}

func parseBool(text string) (value, ok bool) {
	switch strings.ToLower(text) {
	case "true", "yes", "y", "on", "1":
		return true, true
	case "false", "no", "n", "off", "0":
		return false, true
	}
	return false, false
}
