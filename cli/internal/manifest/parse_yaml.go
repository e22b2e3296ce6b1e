package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// parseYAML calls document with each document of src that is not empty.
func parseYAML(src *source, document func(*node) error) error {
	src.isYAML = true
	width := input.NewYAMLReader(usertext.NewYAMLReader(src), input.MaxYAMLWidth)
	loader, err := yaml.NewLoader(width, yaml.WithPlugin(width.ResetPerCollection()))
	if err != nil {
		return fmt.Errorf("create YAML loader: %w", err)
	}
	for {
		var doc yaml.Node
		switch err := loader.Load(&doc); {
		case err == io.EOF:
			return nil
		case width.Exceeded():
			return overLimit(src.unitLine, "has a list or object with %v; put each job in a document of its own", input.ErrYAMLTooWide)
		case err != nil:
			return yamlError(src, err)
		}
		for _, root := range doc.Content {
			c := converter{budget: src.budget, anchors: map[*yaml.Node]*node{}}
			n, err := c.convert(root, 0)
			if err != nil {
				return err
			}
			if n.kind != null {
				if err := document(n); err != nil {
					return err
				}
			} else if over := src.budget.spendJob(n.line); over != nil {
				return over
			}
			src.consumeLines(c.lastLine + 1)
		}
		src.startUnit()
		width.Reset()
	}
}

// yamlError converts the YAML library's error to a shorter one with a line number.
func yamlError(src *source, err error) error {
	var failed *yaml.LoadError
	if !errors.As(err, &failed) {
		return &syntaxError{text: err.Error()}
	}
	if at := bytes.IndexRune(src.window, utf8.RuneError); at >= 0 && strings.Contains(failed.Message, "UTF-8") { // This error has no line.
		src.consume(src.offset + int64(at))
		return &syntaxError{line: src.line, text: "is not valid UTF-8; save the file as UTF-8"}
	}
	e := &syntaxError{line: failed.Mark.Line, text: "is not valid YAML: " + failed.Message}
	if src.consumeLines(e.line); src.line != e.line {
		return e
	}
	line, _, _ := bytes.Cut(src.window, []byte("\n"))
	if indent := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]; bytes.Contains(indent, []byte("\t")) {
		e.text = "is not valid YAML: the line is indented with a tab; YAML allows only spaces there"
		return e
	}
	value := strings.TrimLeft(string(line[bytes.LastIndexAny(line, "-:[,")+1:]), " ")
	if strings.HasPrefix(value, "*") || strings.HasPrefix(value, "@") || strings.HasPrefix(value, "%") {
		e.text += "; a string that begins with " + value[:1] + " must be in quotes"
	}
	return e
}

// scalarKinds maps YAML tags to node kinds.
var scalarKinds = map[string]kind{
	"!!str": text, "!!int": number, "!!float": number, "!!bool": boolean, "!!null": null, "!!timestamp": plain, mergeTag: text,
}

// converter turns the library's nodes of one document into ours. An alias shares the node of its anchor and is charged to the
// budget by that node's size, so a document that would expand enormously is refused without being expanded.
type converter struct {
	budget   *budget
	anchors  map[*yaml.Node]*node // nil while the anchor's own content is being converted
	values   int
	lastLine int
}

func (c *converter) convert(y *yaml.Node, depth int) (*node, *syntaxError) {
	if c.values++; c.values > c.budget.unitValues {
		return nil, tooManyValues(y.Line, c.budget.unitValues)
	}
	if depth > maxDepth {
		return nil, tooDeep(y.Line)
	}
	c.lastLine = max(c.lastLine, y.Line)
	if y.Kind == yaml.AliasNode {
		return c.alias(y, depth)
	}
	if y.Anchor != "" {
		c.anchors[y] = nil
	}
	n := &node{line: y.Line}
	if err := c.fill(n, y, depth); err != nil {
		return nil, err
	}
	if n.measure(); y.Anchor != "" {
		c.anchors[y] = n
	}
	return n, nil
}

func (c *converter) alias(y *yaml.Node, depth int) (n *node, err *syntaxError) {
	n, known := c.anchors[y.Alias]
	if !known { // the anchor is on a key, or in an earlier document
		if n, err = c.convert(y.Alias, depth); err != nil {
			return nil, err
		}
	}
	if n == nil || depth+n.height > maxDepth {
		return nil, tooDeep(y.Line)
	}
	return n, c.budget.spendAlias(y.Line, n)
}

func (c *converter) fill(n *node, y *yaml.Node, depth int) *syntaxError {
	switch y.Kind {
	case yaml.ScalarNode:
		known := false
		if n.kind, known = scalarKinds[y.ShortTag()]; !known {
			return &syntaxError{line: y.Line, text: "has the tag " + cut(y.Tag) + ", which is not supported"}
		}
		if n.text = y.Value; n.kind == boolean {
			n.text = strings.ToLower(n.text)
		}
		return nil
	case yaml.SequenceNode:
		n.kind = list
	default:
		n.kind = mapping
	}
	var merges []int
	for i, child := range y.Content {
		if n.kind == mapping && i%2 == 0 {
			if child.Kind != yaml.ScalarNode {
				return &syntaxError{line: child.Line, text: "has a key that is not a string"}
			}
			if child.ShortTag() == mergeTag {
				merges = append(merges, len(n.keys))
			}
			n.keys = append(n.keys, key{name: child.Value, line: child.Line})
			continue
		}
		item, err := c.convert(child, depth+1)
		if err != nil {
			return err
		}
		n.items = append(n.items, item)
	}
	if len(merges) > 0 {
		return c.merge(n, merges)
	}
	return nil
}
