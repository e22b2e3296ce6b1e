package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/proto/codec"
)

// jsonParser parses JSON into nodes. The YAML parser cannot be used for this because it does not accept surrogate pairs.
type jsonParser struct {
	decoder *json.Decoder
	src     *source
	// job takes the items of a top-level list or of a document's "jobs" list as they are parsed, which leaves the list empty. It may be nil.
	job    func(*node) error
	values int // of the current unit
}

// parseJSON calls document with each top-level value of src. An export is a single value of any size, so the items of its list go
// to job, one at a time.
func parseJSON(src *source, document, job func(*node) error) error {
	p := &jsonParser{decoder: json.NewDecoder(src), src: src, job: job}
	p.decoder.UseNumber()
	for {
		n, err := p.value(0, job != nil)
		var syntax *json.SyntaxError
		switch {
		case err == io.EOF:
			return nil
		case errors.As(err, &syntax):
			src.consume(min(max(syntax.Offset-1, src.offset), src.offset+int64(len(src.window))))
			return &syntaxError{line: src.line, text: "is not valid JSON: " + err.Error()}
		case errors.Is(err, io.ErrUnexpectedEOF):
			src.consume(src.offset + int64(len(src.window)))
			return &syntaxError{line: src.line, text: "is not valid JSON: unexpected end of JSON input"}
		case err != nil:
			return err
		}
		if err := document(n); err != nil {
			return err
		}
		p.startUnit()
	}
}

func (p *jsonParser) startUnit() {
	p.values = 0
	p.src.startUnit()
}

// token reads the next token. It refuses text that the decoder would silently replace.
func (p *jsonParser) token() (json.Token, error) {
	token, err := p.decoder.Token()
	if err != nil {
		return nil, err
	}
	raw := p.src.consume(p.decoder.InputOffset())
	if !utf8.Valid(raw) {
		return nil, &syntaxError{line: p.src.line, text: "is not valid UTF-8"}
	}
	if at := codec.LoneSurrogate(raw); at >= 0 {
		return nil, &syntaxError{line: p.src.line, text: fmt.Sprintf("has %s, half of a surrogate pair without the other half", raw[at:at+6])}
	}
	return token, nil
}

// value reads the next value; io.EOF if there is none. isJobs says that, if it is a list, its items are jobs.
func (p *jsonParser) value(depth int, isJobs bool) (*node, error) {
	token, err := p.token()
	if err != nil {
		return nil, err
	}
	if p.values++; p.values > p.src.budget.unitValues {
		return nil, tooManyValues(p.src.line, p.src.budget.unitValues)
	}
	n := &node{line: p.src.line}
	switch t := token.(type) {
	case string:
		n.kind, n.text = text, t
	case json.Number:
		n.kind, n.text = number, t.String()
	case bool:
		n.kind, n.text = boolean, fmt.Sprint(t)
	case json.Delim:
		if n.kind = list; t == '{' {
			n.kind = mapping
		}
		err = noEOF(p.fill(n, depth, isJobs && n.kind == list))
	}
	n.measure()
	return n, err
}

// fill reads a list or a mapping up to its end.
func (p *jsonParser) fill(n *node, depth int, isJobs bool) error {
	if depth > maxDepth {
		return tooDeep(n.line)
	}
	for p.decoder.More() {
		name := ""
		if n.kind == mapping {
			token, err := p.token()
			if err != nil {
				return err
			}
			name, _ = token.(string) // the decoder has nothing else here
			n.keys = append(n.keys, key{name: name, line: p.src.line})
		}
		item, err := p.value(depth+1, p.job != nil && depth == 0 && len(n.keys) == 1 && name == "jobs")
		if err != nil {
			return err
		}
		if !isJobs {
			n.items = append(n.items, item)
			continue
		}
		if err := p.job(item); err != nil {
			return err
		}
		p.startUnit()
	}
	_, err := p.token()
	return err
}

// noEOF converts io.EOF to io.ErrUnexpectedEOF, for places where more input is required.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
