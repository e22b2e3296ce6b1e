package input

import (
	"fmt"
	"io"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
)

// This file refuses very wide YAML before it is parsed, for packages manifest and convert.
//
// The YAML library builds a whole document before its values can be counted, and may first queue all tokens of a collection in brackets.
// Each value and token takes about 200 bytes, so a few megabytes of text can take gigabytes. Every token but a plain string begins with
// punctuation, so a YAMLReader counts that on its way to the parser. A YAMLReader is for one goroutine.

// MaxYAMLWidth is the most punctuation characters between two calls of Reset, with a pair of quotes counted once. Those in strings count
// too, so it is above the size of the largest payload.
const MaxYAMLWidth = 1_100_000

// ErrYAMLTooWide is the error of a YAMLReader that has exceeded its limit. A caller with a lower one than MaxYAMLWidth words its own.
var ErrYAMLTooWide = fmt.Errorf("more than %d punctuation characters", MaxYAMLWidth)

// halves is what each character counts, times two.
var halves = [256]int{',': 2, ':': 2, '-': 2, '?': 2, '[': 2, '{': 2, '#': 2, '&': 2, '*': 2, '!': 2, '"': 1, '\'': 1}

// YAMLReader passes text on until it exceeds its limit.
type YAMLReader struct {
	in            io.Reader
	limit, halves int
}

// NewYAMLReader returns a YAMLReader that reads from in. The limit is at most MaxYAMLWidth.
func NewYAMLReader(in io.Reader, limit int) *YAMLReader { return &YAMLReader{in: in, limit: limit} }

// Read implements io.Reader.
func (r *YAMLReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	for _, c := range p[:n] {
		r.halves += halves[c]
	}
	if r.Exceeded() {
		return 0, ErrYAMLTooWide
	}
	return n, err
}

// Exceeded reports whether Read has failed with ErrYAMLTooWide, which the parser does not pass on.
func (r *YAMLReader) Exceeded() bool { return r.halves > 2*r.limit }

// Reset starts a new count.
func (r *YAMLReader) Reset() { r.halves = 0 }

// ResetPerCollection returns a plugin that resets r whenever a list or mapping begins outside brackets, so that a long list of
// ordinary jobs is not too wide. The parser's depth check is the only hook that runs while it reads.
func (r *YAMLReader) ResetPerCollection() *loaderlimits.Plugin {
	standard := loaderlimits.New()
	return loaderlimits.New(loaderlimits.DepthFunc(func(depth int, at *loaderlimits.DepthContext) error {
		if at.Kind == yaml.DepthKindBlock || depth == 1 {
			r.Reset()
		}
		return standard.CheckDepth(depth, at)
	}))
}
