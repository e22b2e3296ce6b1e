package jobform

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// showSteps writes a workflow's steps as a JSON array, with one step per line.
func showSteps(steps protoreflect.List) string {
	lines := make([]string, steps.Len())
	for i := range lines {
		lines[i] = "  " + showStep(steps.Get(i).Message().Interface().(*carillonv1.Step))
	}
	return "[\n" + strings.Join(lines, ",\n") + "\n]"
}

func showStep(step *carillonv1.Step) string {
	step = proto.CloneOf(step)
	if step.Payload != nil && utf8.Valid(step.Payload) {
		step.PayloadText, step.Payload = new(string(step.Payload)), nil
	}
	// The spacing of protojson differs between builds, and would make an unchanged field look edited on another node.
	var line bytes.Buffer
	data, _ := protojson.Marshal(step) // the API has validated the step
	_ = json.Compact(&line, data)
	if when := step.When.Descriptor().Values().ByNumber(step.When.Number()); when != nil && when.Number() != 0 {
		return strings.Replace(line.String(), `"when":"`+string(when.Name()), `"when":"`+userinput.ShortName(when), 1)
	}
	return line.String()
}

// parseSteps reads a JSON array of steps, in the forms that REST accepts.
func parseSteps(steps protoreflect.List, text string) error {
	if strings.TrimSpace(text) == "" {
		return nil
	}
	var elements []json.RawMessage
	err := json.Unmarshal([]byte(text), &elements)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("this is not valid JSON (%s)", describeSyntax(syntax, text))
	}
	if err != nil {
		return errors.New(`enter a JSON array, such as [{"name": "first"}]`)
	}
	for i, element := range elements {
		if err := parseStep(steps.AppendMutable().Message(), element); err != nil {
			return fmt.Errorf("step %d: %w", i+1, err)
		}
	}
	return nil
}

// protojsonPosition matches the start of a protojson error, whose position is not one in the user's text.
var protojsonPosition = regexp.MustCompile(`^.*?\(line \d+:\d+\): `)

func parseStep(step protoreflect.Message, data []byte) error {
	doc, invalid := userinput.Canonical(data, step.Descriptor())
	if invalid != nil {
		return invalid
	}
	if err := protojson.Unmarshal(doc.JSON, step.Interface()); err != nil {
		return errors.New(protojsonPosition.ReplaceAllString(err.Error(), ""))
	}
	return nil
}

// stepViolation words a violation of the API, whose description names the step. element is the end of its path, such as "2].queue".
func stepViolation(element, description string) string {
	if rest, isSentence := strings.CutPrefix(description, "is invalid: step "); isSentence {
		return "Step " + rest
	}
	_, field, _ := strings.Cut(element, "].")
	return "The " + cmp.Or(field, "definition") + " " + description
}
