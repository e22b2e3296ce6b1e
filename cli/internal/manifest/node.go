package manifest

import "fmt"

// kind is the type of a node.
type kind int

const (
	null kind = iota
	text
	// number is a number, kept in its original spelling.
	number
	// boolean is "true" or "false".
	boolean
	// plain is an unquoted string that YAML interprets as a timestamp or a date.
	plain
	list
	mapping
)

// node is a parsed YAML or JSON value.
type node struct {
	kind kind
	line int
	// text is the value of a scalar.
	text string
	// keys holds a mapping's keys in order. items holds the corresponding values, or a list's elements.
	keys  []key
	items []*node
	// The size of a parsed node with everything below it, as if aliases were written out: they share their anchor's node.
	values, bytes int64
	height        int
}

// measure sets the size of a node from those of its items.
func (n *node) measure() {
	n.values, n.bytes = 1, int64(len(n.text))
	if n.kind == text {
		n.bytes += 2 // the quotes, so that bytes + values is close to the length of compact JSON
	}
	for _, k := range n.keys {
		n.bytes += int64(len(k.name))
	}
	for _, item := range n.items {
		n.values, n.bytes, n.height = n.values+item.values, n.bytes+item.bytes, max(n.height, item.height+1)
	}
}

// key is a key of a mapping.
type key struct {
	name string
	line int
}

func (n *node) add(name string, value *node) {
	n.keys, n.items = append(n.keys, key{name: name, line: value.line}), append(n.items, value)
}

// get returns the value of a key in a mapping, or nil if the key is absent.
func (n *node) get(name string) *node {
	for i, k := range n.keys {
		if k.name == name {
			return n.items[i]
		}
	}
	return nil
}

// String describes the node for an error message: a scalar by its truncated text, anything else by its kind.
func (n *node) String() string {
	switch n.kind {
	case null:
		return "empty"
	case list:
		return "a list"
	case mapping:
		return "an object"
	case text:
		return fmt.Sprintf("%q", cut(n.text))
	default:
		return cut(n.text)
	}
}

// syntaxError reports that a file cannot be parsed.
type syntaxError struct {
	line int
	text string
	// isTruncation is set if the file's end is missing, so that its last job may be incomplete.
	isTruncation bool
}

func (e *syntaxError) Error() string { return e.text }

func overLimit(line int, format string, args ...any) *syntaxError {
	return &syntaxError{line: line, text: fmt.Sprintf(format, args...)}
}

func tooDeep(line int) *syntaxError {
	return overLimit(line, "has lists or objects nested more than %d deep, or an alias inside its own anchor", maxDepth)
}

func tooManyValues(line, limit int) *syntaxError {
	return overLimit(line, "has a document with more than %d values; put each job in a document of its own", limit)
}

// cut truncates a value for use in an error message.
func cut(s string) string {
	const most = 60
	if runes := []rune(s[:min(len(s), 4*(most+1))]); len(runes) > most {
		return string(runes[:most]) + "…"
	}
	return s
}
