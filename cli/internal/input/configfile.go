package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// This file reads the YAML configuration file of `carillon serve`. It checks only the file's shape; package serve decides which keys exist
// and what their values mean. ReadConfig is safe for concurrent use.

// maxBytes limits the size of the file.
const maxBytes = 256 << 10

// maxValueBytes limits all values together, which aliases can make much larger than the file. Each counts one byte more than its text.
const maxValueBytes = 1 << 20

// ConfigEntry is one key of a file, or of a ConfigItem.
type ConfigEntry struct {
	Key  string
	Line int
	// Values holds the text of a single value, the items of a list, or the pairs of a mapping as "name=value".
	Values []string
	// Collection is true if the value is a list or a mapping.
	Collection bool
	// Items replaces Values if a top-level key has a list of mappings.
	Items []ConfigItem
}

// ConfigItem is a mapping in a list.
type ConfigItem struct {
	Line    int
	Entries []ConfigEntry
}

// ReadConfig returns the entries of a file in their order. An error about the content starts with "path:line: ".
func ReadConfig(path string) ([]ConfigEntry, error) {
	content, err := usertext.ReadFile(path, maxBytes)
	if err != nil {
		return nil, err
	}
	root, err := load(path, content)
	if err != nil || root == nil {
		return nil, err
	}
	if root.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: expected lines of the form \"key: value\", such as \"data: /var/lib/carillon\"", path, root.Line)
	}
	r := reader{path: path}
	return r.entries(root, r.topLevelValue)
}

// reader converts the nodes of one file, and counts their size.
type reader struct {
	path string
	size int
}

// entries converts a mapping, each of whose values fill stores in its entry.
func (r *reader) entries(mapping *yaml.Node, fill func(*ConfigEntry, *yaml.Node) error) (entries []ConfigEntry, err error) {
	lines := map[string]int{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		key, value := resolve(pair[0]), resolve(pair[1])
		entry := ConfigEntry{Key: key.Value, Line: pair[0].Line, Collection: value.Kind != yaml.ScalarNode}
		if first, repeated := lines[entry.Key]; repeated {
			return nil, fmt.Errorf("%s:%d: %s: is already set on line %d", r.path, entry.Line, entry.Key, first)
		}
		if err := r.count(itemsOf(value), entry.Line); err != nil {
			return nil, err
		}
		if err := fill(&entry, value); err != nil {
			return nil, err
		}
		lines[entry.Key] = entry.Line
		entries = append(entries, entry)
	}
	return entries, nil
}

func (r *reader) count(nodes []*yaml.Node, line int) error {
	for _, n := range nodes {
		if r.size += len(resolve(n).Value) + 1; r.size > maxValueBytes {
			return fmt.Errorf("%s:%d: YAML aliases expand the values to more than %d bytes", r.path, line, maxValueBytes)
		}
	}
	return nil
}

func (r *reader) topLevelValue(entry *ConfigEntry, value *yaml.Node) error {
	isMapping := func(n *yaml.Node) bool { return resolve(n).Kind == yaml.MappingNode }
	if value.Kind != yaml.SequenceNode || !slices.ContainsFunc(value.Content, isMapping) {
		return r.flatValue(entry, value)
	}
	for _, item := range value.Content {
		if !isMapping(item) {
			return fmt.Errorf("%s:%d: %s: expected \"key: value\", as in the other entries of the list", r.path, item.Line, entry.Key)
		}
		if err := r.count(resolve(item).Content, item.Line); err != nil {
			return err
		}
		entries, err := r.entries(resolve(item), r.flatValue)
		if err != nil {
			return err
		}
		entry.Items = append(entry.Items, ConfigItem{item.Line, entries})
	}
	return nil
}

func (r *reader) flatValue(entry *ConfigEntry, value *yaml.Node) (err error) {
	if entry.Values, err = values(value); err != nil {
		return fmt.Errorf("%s:%d: %s: %w", r.path, entry.Line, entry.Key, err)
	}
	return nil
}

// load returns the root of the only document that is not empty, or nil if there is none.
func load(path string, content []byte) (root *yaml.Node, err error) {
	loader, err := yaml.NewLoader(usertext.NewYAMLReader(bytes.NewReader(content)))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	for {
		var document yaml.Node
		var invalid *yaml.LoadError
		switch err := loader.Load(&document); {
		case errors.Is(err, io.EOF):
			return root, expandValues(path, root)
		case errors.As(err, &invalid) && invalid.Mark.Line > 0:
			return nil, fmt.Errorf("%s:%d: invalid YAML: %s%s", path, invalid.Mark.Line, invalid.Message, invisibleCause(content, invalid.Mark.Line))
		case err != nil:
			return nil, fmt.Errorf("%s: invalid YAML: %w", path, err)
		case len(document.Content) == 0 || isNull(document.Content[0]):
		case root != nil:
			return nil, fmt.Errorf("%s:%d: a second YAML document begins; remove the \"---\" above it", path, document.Content[0].Line)
		default:
			root = document.Content[0]
		}
	}
}

// invisibleCause names white space that YAML rejects, if the line with this number or the one before it has any.
func invisibleCause(content []byte, number int) string {
	lines := bytes.Split(content, []byte("\n"))
	for i := max(number-2, 0); i < min(number, len(lines)); i++ {
		switch {
		case bytes.HasPrefix(bytes.TrimLeft(lines[i], " "), []byte("\t")):
			return fmt.Sprintf("; line %d is indented with a tab instead of spaces", i+1)
		case bytes.ContainsRune(lines[i], '\u00a0'):
			return fmt.Sprintf("; line %d has a no-break space instead of an ordinary one", i+1)
		}
	}
	return ""
}

func itemsOf(n *yaml.Node) []*yaml.Node {
	if n.Kind == yaml.ScalarNode {
		return []*yaml.Node{n}
	}
	return n.Content
}

func values(n *yaml.Node) (texts []string, err error) {
	for i, item := range itemsOf(n) {
		switch item = resolve(item); {
		case item.Kind != yaml.ScalarNode:
			return nil, errors.New("lists and mappings cannot be nested")
		case isNull(item):
			return nil, errors.New("a value is missing; add one, or remove the line")
		case n.Kind == yaml.MappingNode && i%2 == 1:
			texts[len(texts)-1] += "=" + item.Value
		default:
			texts = append(texts, item.Value)
		}
	}
	return texts, nil
}

func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }
