package console

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file has what queues and tenants have in common: both can be paused and limited, and neither needs to have settings.

// settingsStore reads and writes the settings of the queue or tenant that the parameter "name" names.
type settingsStore struct {
	// noun is "queue" or "tenant", which is also the name of its page.
	noun string
	// empty returns settings that have only the name.
	empty  func() proto.Message
	get    func() (proto.Message, error)
	create func(proto.Message) error
	// update sets the named fields to their values in settings.
	update func(settings proto.Message, fields []string, version uint64) error
}

// settingsField returns a field of a queue, a tenant or one of their patches, which use the same names.
func settingsField(m proto.Message, name string) protoreflect.FieldDescriptor {
	return m.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
}

func settingOf(m proto.Message, name string) protoreflect.Value {
	return m.ProtoReflect().Get(settingsField(m, name))
}

// copySettings copies those of the named fields that are set.
func copySettings(to, from proto.Message, fields []string) {
	for _, name := range fields {
		if from.ProtoReflect().Has(settingsField(from, name)) {
			to.ProtoReflect().Set(settingsField(to, name), settingOf(from, name))
		}
	}
}

// save stores some fields of values, unless the settings have changed since the form was shown. The API has no idempotency keys for
// settings, so a form that is submitted again fails that check. It counts as a success if the fields already have the values.
func (s settingsStore) save(r *request, values proto.Message, fields ...string) error {
	version, err := strconv.ParseUint(r.value("version"), 10, 64)
	if err != nil {
		return badInput("the form does not say which version of the %s it changes", s.noun)
	}
	settings := s.empty()
	copySettings(settings, values, fields)
	if version == 0 {
		err = s.create(settings)
	} else {
		err = s.update(settings, fields, version)
	}
	if code := connect.CodeOf(err); code != connect.CodeAborted && code != connect.CodeAlreadyExists {
		return err
	}
	current, err := s.get()
	if err != nil {
		return err
	}
	differs := func(name string) bool { // a resume does not keep its rule
		return name != "resume_rule" && !settingOf(current, name).Equal(settingOf(settings, name))
	}
	if slices.ContainsFunc(fields, differs) {
		return connect.Errorf(connect.CodeAborted, "the %s's settings were changed after you opened the page, so nothing was saved", s.noun)
	}
	return nil
}

func (s settingsStore) address(r *request) string { return r.link(s.noun, "name", r.value("name")) }

func (s settingsStore) pause(r *request) error {
	rule, until, err := readPause(r)
	if err != nil {
		return err
	}
	if until != nil && !until.AsTime().After(r.now) {
		return badInput("the end of the pause, %s, is in the past", r.formatTime(until.AsTime()))
	}
	values := &v1.Queue{Paused: true, PauseReason: r.value("reason"), PausedBy: r.actorName(), PauseUntil: until, ResumeRule: rule}
	if err := s.save(r, values, "paused", "pause_reason", "paused_by", "pause_until", "resume_rule"); err != nil {
		return err
	}
	return r.done(s.address(r), "The %s is paused. Executions that are running continue.", s.noun)
}

func (s settingsStore) resume(r *request) error {
	rule, err := jobResumeRule(r)
	if err != nil {
		return err
	}
	fields := []string{"paused"}
	if rule != v1.CatchUp_CATCH_UP_UNSPECIFIED {
		fields = append(fields, "resume_rule")
	}
	if err := s.save(r, &v1.Queue{ResumeRule: rule}, fields...); err != nil {
		return err
	}
	return r.done(s.address(r), "The %s is resumed.", s.noun)
}

// pauseControls is the data of the parts "pause-controls" and "pause-notice".
type pauseControls struct {
	Noun     string
	Settings proto.Message
}

// limitField is a setting in the form "limits". Name is that of the API's field.
type limitField struct {
	Name, Label, Help string
	// Default says what an empty field means. If it is empty itself, that is "No limit".
	Default string
	IsSize  bool
	// IsSwitch makes the field a checkbox.
	IsSwitch bool
	// Value is what the field holds, and Error what is wrong with it.
	Value, Error string
}

// text returns the field's value in settings as parse accepts it, or "" if it is not set.
func (f limitField) text(settings proto.Message) string {
	value := settingOf(settings, f.Name)
	switch field := settingsField(settings, f.Name); {
	case !settings.ProtoReflect().Has(field):
		return ""
	case field.Message() != nil:
		return formatRate(value.Message().Interface().(*v1.Rate))
	case f.IsSwitch:
		return "Yes"
	case f.IsSize:
		return formatExactSize(value.Uint())
	}
	return formatCount(value.Uint())
}

// parse sets the field in settings. An empty text or 0 leaves it unset.
func (f limitField) parse(settings proto.Message, text string) error {
	if text == "" || text == "0" {
		return nil
	}
	var value protoreflect.Value
	field := settingsField(settings, f.Name)
	switch n, err := parseGroupedCount(text); {
	case field.Message() != nil:
		rate, err := userinput.ParseRate(text)
		if err != nil {
			return err
		}
		value = protoreflect.ValueOfMessage(rate.ProtoReflect())
	case f.IsSwitch:
		value = protoreflect.ValueOfBool(text == "Yes")
	case f.IsSize:
		size, err := userinput.ParseSize(text)
		if err != nil {
			return err
		}
		value = protoreflect.ValueOfUint64(size)
	case err != nil:
		return err
	case field.Kind() == protoreflect.Uint64Kind:
		value = protoreflect.ValueOfUint64(n)
	case n > math.MaxUint32:
		return fmt.Errorf("%s is too large", text)
	default:
		value = protoreflect.ValueOfUint32(uint32(n))
	}
	settings.ProtoReflect().Set(field, value)
	return nil
}

// parseGroupedCount parses a whole number. It accepts commas only between thousands, so that "1,5" is not taken for 15.
func parseGroupedCount(text string) (uint64, error) {
	n, err := strconv.ParseUint(strings.ReplaceAll(text, ",", ""), 10, 64)
	if err != nil || strings.Contains(text, ",") && formatCount(n) != text {
		return 0, fmt.Errorf("%.60q is not a whole number", text)
	}
	return n, nil
}

// formatRate writes a rate as userinput.ParseRate reads it, such as "100/s" or "5/10 min".
func formatRate(rate *v1.Rate) string {
	per := formatDuration(rate.Per.AsDuration())
	if strings.Count(per, " ") == 1 {
		per = strings.TrimPrefix(per, "1 ")
	}
	return fmt.Sprintf("%d/%s", rate.Starts, per)
}

// formatExactSize writes a size in the largest unit that divides it, so that saving the form again does not change it.
func formatExactSize(n uint64) string {
	unit := "B"
	for _, larger := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if n%1024 != 0 {
			break
		}
		n, unit = n/1024, larger
	}
	return fmt.Sprint(n, " ", unit)
}

// limitFacts describes every limit of settings, whether it is set or not.
func limitFacts(fields []limitField, settings proto.Message) (facts []fact) {
	for _, f := range fields {
		facts = append(facts, fact{f.Label, cmp.Or(f.text(settings), f.Default, "No limit")})
	}
	return facts
}

// limitsForm is the data of the page "limits".
type limitsForm struct {
	Noun, Name, Version string
	Fields              []limitField
	Problem             *problem
}

func (s settingsStore) limitsPage(r *request, fields []limitField, isAllowed bool) error {
	if !isAllowed {
		return connect.Errorf(connect.CodePermissionDenied, "changing a %s's limits needs the operator role for all of its jobs", s.noun)
	}
	settings, err := s.get()
	if connect.CodeOf(err) == connect.CodeNotFound {
		settings, err = s.empty(), nil
	}
	if err != nil {
		return err
	}
	form := limitsForm{Noun: s.noun, Name: r.value("name"), Version: settingOf(settings, "version").String(), Fields: slices.Clone(fields)}
	for i, f := range fields {
		form.Fields[i].Value = f.text(settings)
	}
	return r.render("limits", "Limits of "+form.Name, form)
}

func (s settingsStore) saveLimits(r *request, fields []limitField) error {
	form := limitsForm{Noun: s.noun, Name: r.value("name"), Version: r.value("version"), Fields: slices.Clone(fields)}
	values := s.empty()
	var names []string
	var err error
	for i, f := range fields {
		names, form.Fields[i].Value = append(names, f.Name), r.value(f.Name)
		if parseErr := f.parse(values, r.value(f.Name)); parseErr != nil {
			form.Fields[i].Error, err = sentence(parseErr.Error()), badInput("%w", parseErr)
		}
	}
	if err == nil {
		if err = s.save(r, values, names...); err == nil {
			return r.done(s.address(r), "The limits are saved.")
		}
	}
	if form.Problem = problemOf(err); form.Problem.Status != http.StatusBadRequest {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(form.Problem.Fields)) {
		name, part, _ := strings.Cut(strings.TrimPrefix(path, s.noun+"."), ".")
		if i := slices.Index(names, name); i >= 0 {
			subject := map[string]string{"": "This", "starts": "The count", "per": "The period"}[part]
			form.Fields[i].Error = sentence(subject + " " + form.Problem.Fields[path])
		}
	}
	if slices.ContainsFunc(form.Fields, func(f limitField) bool { return f.Error != "" }) {
		form.Problem.Message = "Nothing was saved."
	}
	return r.renderStatus(http.StatusBadRequest, "limits", "Limits of "+form.Name, form)
}
