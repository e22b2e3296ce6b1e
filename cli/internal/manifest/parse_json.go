package manifest

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"io"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// jsonParser parses JSON into nodes. The YAML parser cannot be used for this because it does not accept surrogate pairs.
type jsonParser struct {
	decoder *jsontext.Decoder
	src     *source
	// job takes the items of a top-level list or of a document's "jobs" list as they are parsed, which leaves the list empty. It may be nil.
	job    func(*node) error
	values int // of the current unit
}

// parseJSON calls document with each top-level value of src. An export is a single value of any size, so the items of its list go
// to job, one at a time.
func parseJSON(src *source, document, job func(*node) error) error {
	// A repeated key is reported later, with its job's other faults.
	p := &jsonParser{decoder: jsontext.NewDecoder(src, jsontext.AllowDuplicateNames(true)), src: src, job: job}
	for {
		n, err := p.value(0, job != nil)
		switch syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err); {
		case err == io.EOF:
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			src.consume(src.offset + int64(len(src.window)))
			return &syntaxError{line: src.line, text: "is not valid JSON: unexpected end of JSON input"}
		case isSyntax:
			src.consume(syntax.ByteOffset)
			text := cmp.Or(userinput.DescribeBadCharacter(src.window), "is not valid JSON: "+syntax.Err.Error())
			return &syntaxError{line: src.line, text: text}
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

// token reads the next token, and advances the source's line to it.
func (p *jsonParser) token() (jsontext.Token, error) {
	token, err := p.decoder.ReadToken()
	p.src.consume(p.decoder.InputOffset())
	return token, err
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
	switch token.Kind() {
	case jsontext.KindString:
		n.kind, n.text = text, token.String()
	case jsontext.KindNumber:
		n.kind, n.text = number, token.String()
	case jsontext.KindTrue, jsontext.KindFalse:
		n.kind, n.text = boolean, token.String()
	case jsontext.KindBeginObject:
		n.kind = mapping
		err = p.fill(n, depth, false)
	case jsontext.KindBeginArray:
		n.kind = list
		err = p.fill(n, depth, isJobs)
	}
	n.measure()
	return n, err
}

// fill reads a list or a mapping up to its end.
func (p *jsonParser) fill(n *node, depth int, isJobs bool) error {
	if depth > maxDepth {
		return tooDeep(n.line)
	}
	for p.decoder.PeekKind() != '}' && p.decoder.PeekKind() != ']' {
		name := ""
		if n.kind == mapping {
			token, err := p.token()
			if err != nil {
				return err
			}
			name = token.String()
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
