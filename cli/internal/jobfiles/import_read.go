package jobfiles

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// read passes the valid jobs of in to add, each with its approximate size, and reports the invalid ones.
func (im *importer) read(ctx context.Context, in io.Reader, add func(line importLine, size int)) error {
	text := bufio.NewReaderSize(usertext.NewReader(in), importSniffBytes)
	start, _ := text.Peek(importSniffBytes) // the input repeats its error at the next read
	if im.isJobFile = isJobFile(im.file, start); im.isJobFile {
		return im.readJobFile(ctx, text, add)
	}
	return im.readLines(ctx, text, add)
}

// readLines reads JSON Lines.
func (im *importer) readLines(ctx context.Context, lines *bufio.Reader, add func(importLine, int)) error {
	for number := 1; ctx.Err() == nil; number++ {
		line, err := readLine(lines)
		var spec *carillonv1.JobSpec
		switch {
		case err == io.EOF:
			return nil
		case errors.Is(err, errLongLine):
		case err != nil:
			return fmt.Errorf("read line %d: %w", number, err)
		case len(line) == 0:
			continue
		default:
			spec, err = parseLine(line)
		}
		if err == nil {
			err = im.checkTenant(spec)
		}
		if err == nil {
			add(importLine{position{number, number}, im.request(spec, number, line), nil}, len(line))
		} else if err := im.rejectJob(position{number, number}, sequenceFields(line), err); err != nil {
			return err
		}
	}
	return nil
}

// readJobFile reads the format of apply and export. Several jobs can share a line there, so a job's ordinal identifies it.
func (im *importer) readJobFile(ctx context.Context, in io.Reader, add func(importLine, int)) error {
	ordinal := 0
	options := manifest.Options{IdleTimeout: im.call.Duration("input-timeout")}
	err := manifest.Scan(ctx, im.file, in, options, func(job manifest.Job, faults manifest.Faults) error {
		if ordinal++; len(faults) > 0 {
			return im.rejectJob(position{faults[0].Line, ordinal}, job.Spec, faultsError(faults))
		}
		if err := im.checkTenant(job.Spec); err != nil {
			return im.reject(job.Line, err)
		}
		definition, err := proto.MarshalOptions{Deterministic: true}.Marshal(identityOf(job.Spec))
		if err != nil {
			return im.rejectJob(position{job.Line, ordinal}, job.Spec, err)
		}
		add(importLine{position{job.Line, ordinal}, im.request(job.Spec, ordinal, definition), job.Pause}, len(definition))
		return ctx.Err()
	})
	if ctx.Err() != nil {
		return nil // the caller knows why
	}
	return err
}

// identityOf returns the form of a job from which its idempotency key is derived. An end date is the start of its day there.
func identityOf(job *carillonv1.JobSpec) *carillonv1.JobSpec {
	if schedule := userinput.FormerEndDate(job.Schedule); schedule != nil {
		job = proto.CloneOf(job)
		job.Schedule = schedule
	}
	return job
}

// checkTenant refuses a job that names a tenant other than the one that the user has asked for.
func (im *importer) checkTenant(job *carillonv1.JobSpec) error {
	if tenant := job.GetTenant(); tenant != "" && tenant != im.call.Tenant && im.call.IsSet("tenant") {
		return fmt.Errorf("tenant is %q, but --tenant is %q; remove one of them", tenant, im.call.Tenant)
	}
	return nil
}

// faultsError describes the first fault of a job, without its location.
func faultsError(faults manifest.Faults) error {
	text := strings.TrimSpace(faults[0].Field + " " + faults[0].Text)
	if more := len(faults) - 1; more > 0 {
		text += fmt.Sprintf(" (and %d more in this job)", more)
	}
	return errors.New(text)
}

// request returns the request that creates a job. A job without an ID gets an idempotency key derived from the import's name and
// from the job's number and text. The derivation must never change, or repeating an import would duplicate its jobs.
func (im *importer) request(spec *carillonv1.JobSpec, number int, text []byte) *carillonv1.CreateJobRequest {
	if spec.GetTenant() == "" {
		spec.Tenant = im.call.Tenant
	}
	item := &carillonv1.CreateJobRequest{Job: spec}
	if spec.GetId() == "" {
		hash := sha256.New()
		fmt.Fprintf(hash, "carillon import 1\n%q\n%d\n%s", im.name, number, text)
		item.IdempotencyKey = "import-" + strings.ToLower(
			base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(hash.Sum(nil)[:20]))
	}
	return item
}

var (
	errLongLine    = fmt.Errorf("line is longer than %d bytes", ImportLineBytes)
	errEndlessLine = fmt.Errorf("no line end within %d bytes; the file must have one job per line", importSkipBytes)
)

// readLine returns the next line, trimmed. It discards a line that is too long.
func readLine(r *bufio.Reader) (line []byte, err error) {
	for n := 0; ; {
		part, err := r.ReadSlice('\n')
		n += len(part)
		if n <= ImportLineBytes {
			line = append(line, part...)
		} else {
			line = nil
		}
		switch {
		case n > importSkipBytes:
			return nil, errEndlessLine
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case err == io.EOF && n == 0:
			return nil, io.EOF
		case err != nil && err != io.EOF:
			return nil, err
		case n > ImportLineBytes:
			return nil, errLongLine
		}
		// Concatenated files have a byte order mark where each of them begins.
		return bytes.TrimSpace(bytes.TrimPrefix(line, []byte("\uFEFF"))), nil
	}
}

// parseLine reads a job as POST /v1/jobs does.
func parseLine(line []byte) (*carillonv1.JobSpec, error) {
	spec := new(carillonv1.JobSpec)
	doc, invalid := userinput.Canonical(line, spec.ProtoReflect().Descriptor())
	if invalid != nil {
		return nil, fmt.Errorf("%s %w", fieldInFile(invalid.Path), invalid.Err)
	}
	if err := protojson.Unmarshal(doc.JSON, spec); err != nil {
		return nil, errors.New(plainJSONError(doc.Relocate(err.Error())))
	}
	return spec, userinput.PayloadToBytes(spec)
}

// plainJSONError removes the prefix and line number from an error of protojson, and normalizes its deliberately unstable spaces.
func plainJSONError(text string) string {
	text = strings.TrimPrefix(strings.ReplaceAll(text, "\u00a0", " "), "proto: ")
	if at, message, ok := strings.Cut(text, "): "); ok && strings.HasPrefix(at, "(line 1:") {
		return fmt.Sprintf("column %s: %s", strings.TrimPrefix(at, "(line 1:"), message)
	}
	return text
}

// importSniffBytes is how much of an import's start decides its format.
const importSniffBytes = 64 << 10

var (
	// jsonDocumentStart matches a JSON export, a list of jobs or a Kubernetes manifest, even if it is all on one line.
	jsonDocumentStart = regexp.MustCompile(`^\s*(\{\s*"(jobs|apiVersion)"\s*:|\[\s*[{\]])`)
	// yamlStart matches a comment, a document marker, a list item or a key without quotes.
	yamlStart = regexp.MustCompile(`^\s*(#|%YAML|---|-\s|(\{\s*)?[\w'.<-]+ *:\s|["\w]+:\s)`)
)

// isJobFile reports whether an import that begins with start is for package manifest to read, and not JSON Lines. The first line
// alone does not decide, because an invalid line must not stop the lines after it from being imported.
func isJobFile(name string, start []byte) bool {
	if jsonDocumentStart.Match(start) {
		return true
	}
	var first json.RawMessage
	if json.NewDecoder(bytes.NewReader(start)).Decode(&first) == nil && first[0] == '{' {
		return bytes.Contains(first, []byte("\n"))
	}
	for line := range bytes.Lines(start) {
		if line[0] == '{' && json.Valid(line) {
			return false
		}
	}
	firstLine, _, _ := bytes.Cut(bytes.TrimSpace(start), []byte("\n"))
	if string(bytes.TrimSpace(firstLine)) == "{" || yamlStart.Match(start) {
		return true
	}
	_, isForeign := convert.Detect(name, start[:bytes.LastIndexByte(start, '\n')+1])
	return isForeign
}
