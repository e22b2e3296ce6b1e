package sqljobs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxJobValues limits the JSON values of a job outside its payloads. The largest valid workflow has fewer than half as many.
const maxJobValues = 50_000

var (
	errTooManySteps  = fmt.Errorf("steps may have at most %d entries", maxSteps)
	errTooManyValues = fmt.Errorf("job has more than %d JSON values outside its payloads", maxJobValues)
)

// decodeJob decodes the job column as the REST API decodes a job.
func decodeJob(text []byte) (*carillonv1.JobSpec, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("job is not valid UTF-8")
	}
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf("job is not valid JSON: %w", err)
	}
	if bytes.TrimSpace(text)[0] != '{' {
		return nil, errors.New("job must be a JSON object")
	}
	if err := checkExpansion(text); err != nil {
		return nil, err
	}
	job := new(carillonv1.JobSpec)
	document, invalid := userinput.Canonical(text, job.ProtoReflect().Descriptor())
	if invalid != nil {
		return nil, fmt.Errorf("job is malformed: %w", invalid)
	}
	if err := protojson.Unmarshal(document.JSON, job); err != nil {
		// protojson randomizes the kind of space in its messages.
		message := strings.TrimPrefix(strings.ReplaceAll(document.Relocate(err.Error()), "\u00a0", " "), "proto: ")
		return nil, fmt.Errorf("job is malformed: %s", message)
	}
	return job, nil
}

// checkExpansion refuses valid JSON that would take far more memory once decoded: the three bytes of an empty step become hundreds.
// Steps are a job's only list of messages. Payloads are not counted, because they remain text.
func checkExpansion(text []byte) error {
	if bytes.Count(text, []byte(",")) < maxSteps {
		return nil
	}
	c := valueCounter{decoder: json.NewDecoder(bytes.NewReader(text))}
	c.decoder.UseNumber()
	return c.count(nil)
}

type valueCounter struct {
	decoder *json.Decoder
	values  int
}

// count reads the next value, which belongs to the given key, or to none.
func (c *valueCounter) count(key json.Token) error {
	if c.values++; c.values > maxJobValues {
		return errTooManyValues
	}
	if key == "payloadJson" || key == "payload_json" {
		return c.decoder.Decode(new(json.RawMessage))
	}
	first, err := c.decoder.Token()
	if _, isContainer := first.(json.Delim); !isContainer {
		return err
	}
	for n := 1; c.decoder.More(); n++ {
		var inner json.Token
		if first == json.Delim('{') {
			inner, _ = c.decoder.Token() // the text is valid
		} else if key == "steps" && n > maxSteps {
			return errTooManySteps
		}
		if err := c.count(inner); err != nil {
			return err
		}
	}
	_, err = c.decoder.Token()
	return err
}
