package usertext

import "io"

// NewYAMLReader returns the text of r with each directive "%YAML 1.2" changed to "%YAML 1.1". The YAML library refuses the first, and
// reads a document in the same way whatever its directive says.
func NewYAMLReader(r io.Reader) io.Reader { return &yamlReader{in: r, matched: len("\n")} }

// versionPrefix comes before the minor version. Its space stands for any number of blanks.
const versionPrefix = "\n%YAML 1."

type yamlReader struct {
	in io.Reader
	// matched is the length of the longest start of versionPrefix with which the text so far ends.
	matched int
}

// Read implements io.Reader.
func (r *yamlReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	for i, c := range p[:n] {
		if c == '\t' {
			c = ' '
		}
		switch {
		case c == '\n' || c == '\r':
			r.matched = len("\n")
		case r.matched == len(versionPrefix):
			if r.matched = 0; c == '2' {
				p[i] = '1'
			}
		case c == versionPrefix[r.matched]:
			r.matched++
		case c != ' ' || r.matched != len("\n%YAML "):
			r.matched = 0
		}
	}
	return n, err
}
