package main

import (
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
)

// comment returns the comments of a declaration as CommonMark. The proto files indent examples by two spaces, and a code block needs four.
func comment(set protogen.CommentSet) string {
	var text strings.Builder
	inExample, afterBlank := false, false
	for line := range strings.Lines(string(set.Leading + set.Trailing)) {
		line = strings.TrimPrefix(line, " ")
		inExample = strings.HasPrefix(line, "  ") && (inExample || afterBlank)
		afterBlank = line == "\n"
		if inExample {
			text.WriteString("  ")
		}
		text.WriteString(line)
	}
	return strings.TrimSpace(text.String())
}

// described adds paragraphs to the start of o's description, and returns the result. Empty paragraphs are left out.
func described(o object, paragraphs ...string) object {
	existing, _ := o["description"].(string)
	var kept []string
	for _, paragraph := range append(paragraphs, existing) {
		if paragraph != "" {
			kept = append(kept, paragraph)
		}
	}
	if len(kept) == 0 {
		return o
	}
	if _, isReference := o["$ref"]; isReference {
		o = object{"allOf": []object{o}} // OpenAPI 3.0 ignores the siblings of $ref
	}
	o["description"] = strings.Join(kept, "\n\n")
	return o
}
