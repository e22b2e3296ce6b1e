package convert

import (
	"encoding/json"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v4"
)

// jsonParser reads valid JSON into YAML nodes. The YAML parser could read it too, but would first queue all its tokens, which takes
// five times the memory.
type jsonParser struct {
	text    string
	decoder *json.Decoder
	// line is the number of the line at offset.
	offset int64
	line   int
}

func parseJSON(text string) (*yaml.Node, error) {
	p := &jsonParser{text: text, decoder: json.NewDecoder(strings.NewReader(text)), line: 1}
	p.decoder.UseNumber()
	return p.value()
}

func (p *jsonParser) value() (*yaml.Node, error) {
	token, err := p.decoder.Token()
	if err != nil {
		return nil, err
	}
	end := p.decoder.InputOffset()
	p.line, p.offset = p.line+strings.Count(p.text[p.offset:end], "\n"), end
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: p.line}
	switch token {
	case json.Delim('{'):
		n.Kind = yaml.MappingNode
	case json.Delim('['):
		n.Kind = yaml.SequenceNode
	case nil:
		n.Tag = "!!null"
		return n, nil
	default:
		n.Tag, n.Value = "!!str", fmt.Sprint(token) // a yamlWalk reads numbers and booleans from their text
		return n, nil
	}
	for p.decoder.More() {
		item, err := p.value()
		if err != nil {
			return nil, err
		}
		n.Content = append(n.Content, item)
	}
	_, err = p.decoder.Token() // the closing bracket
	return n, err
}
