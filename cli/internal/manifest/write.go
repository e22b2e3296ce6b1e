package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// Writer writes jobs as one file: YAML with a document per job, or JSON with all of them in one. It keeps nothing of a job after
// writing it.
type Writer struct {
	w      io.Writer
	isYAML bool
	begun  bool
	n      int
}

// NewYAML returns a Writer that writes YAML.
func NewYAML(w io.Writer) (*Writer, error) { return &Writer{w: w, isYAML: true}, nil }

// NewJSON returns a Writer that writes JSON in the form {"jobs": [...]}.
func NewJSON(w io.Writer) *Writer { return &Writer{w: w} }

// Begin writes the start of the file, after which ReadContext refuses it unless Close has ended it. It is optional, and must come before
// the first Write.
func (w *Writer) Begin() error {
	w.begun = true
	if w.isYAML {
		return w.put(exportBegin + "\n")
	}
	return w.put("{\n  \"jobs\": [")
}

// Write writes one job in a form that ReadContext decodes to the same job.
func (w *Writer) Write(job Job) error {
	write := w.writeJSON
	if w.isYAML {
		write = w.writeYAML
	}
	if err := write(encode(job)); err != nil {
		return fmt.Errorf("write job %s: %w", job.Spec.GetId(), err)
	}
	w.n++
	return nil
}

func (w *Writer) writeYAML(n *node) error {
	var b bytes.Buffer
	if w.n > 0 {
		b.WriteString("---\n")
	}
	// A dumper keeps every event of its stream, so each document gets a new one.
	dumper, err := yaml.NewDumper(&b, yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return err
	}
	if err := errors.Join(dumper.Dump(yamlNode(n)), dumper.Close()); err != nil {
		return err
	}
	_, err = w.w.Write(escapeInvisible(b.Bytes()))
	return err
}

// escapeInvisible escapes the characters that the library writes raw although they do not print, such as bidirectional overrides.
// They occur only inside double quotes: see textStyle and keyStyle.
func escapeInvisible(document []byte) []byte {
	out := make([]byte, 0, len(document))
	for _, r := range string(document) {
		switch {
		case r < utf8.RuneSelf || unicode.IsGraphic(r):
			out = utf8.AppendRune(out, r)
		case r <= 0xffff:
			out = fmt.Appendf(out, `\u%04X`, r)
		default:
			out = fmt.Appendf(out, `\U%08X`, r)
		}
	}
	return out
}

func (w *Writer) writeJSON(n *node) error {
	compact, fault := compactJSON(n)
	if fault != nil {
		return fault
	}
	if !w.begun {
		if err := w.Begin(); err != nil {
			return err
		}
	}
	var b bytes.Buffer
	if w.n > 0 {
		b.WriteByte(',')
	}
	b.WriteString("\n    ")
	if err := json.Indent(&b, compact, "    ", "  "); err != nil {
		return err
	}
	_, err := w.w.Write(b.Bytes())
	return err
}

// Close ends the file and marks it as complete.
func (w *Writer) Close() error {
	switch {
	case w.isYAML && w.begun:
		return w.put(exportEnd + "\n")
	case w.isYAML:
		return nil
	case !w.begun:
		return w.put("{\n  \"jobs\": []\n}\n")
	case w.n == 0:
		return w.put("]\n}\n")
	}
	return w.put("\n  ]\n}\n")
}

// Abort is called in place of Close when jobs are missing. It leaves a file that no YAML or JSON parser accepts.
func (w *Writer) Abort() error {
	if w.isYAML {
		return w.put(exportFailed + "\n")
	}
	return w.put("\n")
}

func (w *Writer) put(text string) error {
	_, err := io.WriteString(w.w, text)
	return err
}

// yamlTags maps node kinds to the YAML tags that preserve them.
var yamlTags = map[kind]string{
	text: "!!str", number: "!!int", boolean: "!!bool", null: "!!null", plain: "!!timestamp",
}

func yamlNode(n *node) *yaml.Node {
	y := &yaml.Node{Kind: yaml.ScalarNode, Tag: yamlTags[n.kind], Value: n.text}
	switch n.kind {
	case null:
		y.Value = "null"
	case number:
		y.Tag = "" // as it resolves: whole or not
	case text:
		y.Style = textStyle(n.text)
	case list, mapping:
		y = &yaml.Node{Kind: yaml.SequenceNode}
		if n.kind == mapping {
			y.Kind = yaml.MappingNode
		}
		if len(n.items) == 0 {
			y.Style = yaml.FlowStyle
		}
		for i, item := range n.items {
			if n.kind == mapping {
				name := n.keys[i].name
				y.Content = append(y.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: name, Style: keyStyle(name)})
			}
			y.Content = append(y.Content, yamlNode(item))
		}
	}
	return y
}

// textStyle chooses the YAML style of a string. It lets the library decide for ordinary text, and quotes unusual text.
func textStyle(s string) yaml.Style {
	for _, r := range s {
		if !unicode.IsPrint(r) && r != '\n' {
			return yaml.DoubleQuotedStyle
		}
	}
	return 0
}

// keyStyle chooses the YAML style of a key, which must always fit on one line.
func keyStyle(s string) yaml.Style {
	if s == "<<" { // without quotes it would be a merge key
		return yaml.DoubleQuotedStyle
	}
	for _, r := range s {
		if !unicode.IsPrint(r) {
			return yaml.DoubleQuotedStyle
		}
	}
	return 0
}
