package console

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

const listPageSize = 50

// searchBudget limits how often, and for how long, a list calls the API to fill one page. The API ends a page early when it has
// examined many rows.
type searchBudget struct {
	calls    int
	duration time.Duration
}

var (
	quickSearch = searchBudget{8, 150 * time.Millisecond}
	// longSearch is for lists that usually read past many rows: those that follow the event log, and that of recurring jobs.
	longSearch = searchBudget{64, time.Second}
)

func (b searchBudget) isSpent(calls int, start time.Time) bool {
	return calls >= b.calls || time.Since(start) > b.duration
}

// listing is what the lists of jobs and executions have in common.
type listing struct {
	Tabs    []menuItem
	Filters []listFilter
	// Next is the address of the next page, if there is one, and Unfiltered that of the current tab without filters.
	Next, Unfiltered string
	// pinned has the names and values of filters that were relative to now, as instants. The next page needs the same filters.
	pinned []string
	// Problem is set instead of any rows if the API rejected the filters.
	Problem *problem
	// IsFirst is set on the first page. IsShort means that the page is not full although there are more rows to examine.
	IsFirst, IsShort bool
	// IsNewestFirst means that the rows are in one order across pages. Those before KnownFrom, if it is set, may then be missing.
	IsNewestFirst bool
	KnownFrom     *timestamppb.Timestamp
	// Unordered is the address of a list in any order that has the older rows.
	Unordered string
	// SearchedTo is how far back a list that follows the event log has got, unless it has ended.
	SearchedTo *timestamppb.Timestamp
	// searchesLong selects the budget longSearch. isExpensive means that the page took more than quickSearch.
	searchesLong, isExpensive bool
	// isTextSearch means that rows may have matched by their task or command, which a live refresh cannot do.
	isTextSearch bool
}

// listFilter is one field of a list's filter form. It is a select if it has options.
type listFilter struct {
	Name, Label, Placeholder, Value string
	Options                         []fact
	// IsFolded puts the field under "More filters".
	IsFolded bool
	// A field is left out while it is empty if it isOnlyInLinks, or if it needsPayloads and the visitor may not read them.
	needsPayloads, isOnlyInLinks bool
}

// filterField is a listFilter with the id of its control.
type filterField struct {
	listFilter
	ID string
}

// Fields returns either the folded fields of the form or the others.
func (l *listing) Fields(areFolded bool) (fields []filterField) {
	for i, f := range l.Filters {
		if f.IsFolded == areFolded {
			fields = append(fields, filterField{f, "filter-" + strconv.Itoa(i)})
		}
	}
	return fields
}

// HasFoldedValue reports whether the folded fields must be shown, because one of them has a value.
func (l *listing) HasFoldedValue() bool {
	return slices.ContainsFunc(l.Filters, func(f listFilter) bool { return f.IsFolded && f.Value != "" })
}

// keptParams are the parameters that choose a view of a list. Submitting the form keeps them, even if it has no field for them.
var keptParams = []string{"tenant", "state", "window", "sort", "group"}

// HiddenFields returns the names of keptParams that have no field in the form.
func (l *listing) HiddenFields() []string {
	return slices.DeleteFunc(slices.Clone(keptParams), func(name string) bool {
		return slices.ContainsFunc(l.Filters, func(f listFilter) bool { return f.Name == name })
	})
}

func (l *listing) addTab(r *request, label, state string, isCurrent bool) {
	l.Tabs = append(l.Tabs, menuItem{Label: label, Address: r.here("state", state), IsCurrent: isCurrent})
}

// filter adds a field to the form, and returns its value.
func (l *listing) filter(r *request, f listFilter) string {
	f.Value = r.value(f.Name)
	l.Filters = append(l.Filters, f)
	return f.Value
}

// labelFilter adds a field like f for each label in the address and an empty one, and returns the labels. One field per label lets a
// label contain any character.
func (l *listing) labelFilter(r *request, f listFilter) []string {
	labels := labelParams(r)
	f.Placeholder = "key=value or key"
	for _, f.Value = range append(slices.Clone(labels), "") {
		l.Filters = append(l.Filters, f)
		f.Label = "And label"
	}
	return labels
}

func labelParams(r *request) []string {
	return slices.DeleteFunc(slices.Clone(r.form["label"]), func(label string) bool { return strings.TrimSpace(label) == "" })
}

// orderFilter adds the choice of the newest-first order, which label describes, and reports whether it was made.
func (l *listing) orderFilter(r *request, label string) bool {
	l.IsNewestFirst = l.filter(r, listFilter{Name: "order", Label: "Order", Options: []fact{{"Any", ""}, {label, "newest"}}}) == "newest"
	l.Unordered, l.searchesLong = r.here("order", ""), l.searchesLong || l.IsNewestFirst
	return l.IsNewestFirst
}

// IsFiltered reports whether any filter of the form has a value.
func (l *listing) IsFiltered() bool {
	return slices.ContainsFunc(l.Filters, func(f listFilter) bool { return f.Value != "" && f.Name != "state" })
}

// IsLive reports whether the list is refreshed. A search that did not fill its page quickly is too expensive to repeat.
func (l *listing) IsLive() bool {
	return l.IsFirst && !l.isExpensive && !l.isTextSearch && l.Problem == nil
}

// recentPage is a response of a list that can follow the event log.
type recentPage interface {
	GetKnownFrom() *timestamppb.Timestamp
	GetSearchedTo() *timestamppb.Timestamp
}

// noteReach records how far back the list reaches after a response.
func (l *listing) noteReach(res recentPage) {
	l.KnownFrom, l.SearchedTo = cmp.Or(res.GetKnownFrom(), l.KnownFrom), res.GetSearchedTo()
}

// fillPage collects one page of a list. read returns up to size items from a page token on, and the next token.
func fillPage[T any](r *request, l *listing, read func(token string, size int32) ([]T, string, error)) (items []T, err error) {
	token, start := r.value(pageTokenField), time.Now()
	l.IsFirst = token == ""
	for calls := 1; ; calls++ {
		var found []T
		if found, token, err = read(token, int32(listPageSize-len(items))); err != nil {
			return nil, err
		}
		if items = append(items, found...); token == "" || len(items) >= listPageSize {
			break
		}
		if l.isExpensive = quickSearch.isSpent(calls, start); l.isExpensive && (!l.searchesLong || longSearch.isSpent(calls, start)) {
			break
		}
	}
	if token != "" {
		l.Next, l.IsShort = r.here(append(l.pinned, pageTokenField, token)...), len(items) < listPageSize
	}
	return items, nil
}

// filterLabels names the filter that each field of a list request comes from.
var filterLabels = map[string]string{
	"queue": "The queue", "id_prefix": "The ID prefix", "job_id": "The job ID", "label": "A label filter", "error_contains": "The error text",
	"since": "The time", "before": "The end", "task": "The task", "group": "The failure group",
	"handler": "The handler", "tenant": "The tenant", "search": "The search text", "sequence_key": "The sequence key",
}

// render responds with a list. An error in the filters appears beside them, so that they can be corrected.
func (l *listing) render(r *request, name, title string, data any, err error) error {
	l.Unfiltered = r.link(r.name, "state", r.value("state"), "window", r.value("window"), "sort", r.value("sort"))
	if err == nil {
		return r.render(name, title, data)
	}
	l.Problem = problemOf(err)
	if l.Problem.Status != http.StatusBadRequest && l.Problem.Status != http.StatusForbidden {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(l.Problem.Fields)) {
		field, _, _ := strings.Cut(strings.TrimPrefix(path, "where."), "[")
		if label, ok := filterLabels[field]; ok {
			l.Problem.Message = sentence(label + " " + l.Problem.Fields[path])
		} else if field == "page_token" {
			l.Problem.Message = "This page's address is incomplete or belongs to other filters. Go to the first page."
		}
	}
	return r.renderStatus(l.Problem.Status, name, title, data)
}

// enumFilter parses a filter as the CLI does. An empty text is the unspecified value, which matches everything.
func enumFilter[E interface {
	~int32
	protoreflect.Enum
}](text, noun string) (value E, err error) {
	if text == "" {
		return value, nil
	}
	found, ok := userinput.ParseEnum(text, value.Descriptor())
	if !ok {
		var words []string
		for _, option := range enumOptions("", value)[1:] {
			words = append(words, option.Value)
		}
		return value, badInput("there is no %s %.60q; use one of %s", noun, text, strings.Join(words, ", "))
	}
	return E(found.Number()), nil
}

// pastTimeFilter parses a time in the visitor's zone, or a duration that counts back from now. It returns nil for an empty text.
func pastTimeFilter(r *request, text string) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	t, err := userinput.ParseTime(text, r.zone.Name())
	if errors.Is(err, userinput.ErrNotTime) {
		d, err := userinput.ParseDuration(strings.TrimSuffix(text, " ago"))
		if err != nil {
			return nil, badInput("%.60q is neither a time such as 2030-01-31 09:00 nor a duration such as 2h", text)
		}
		return timestamppb.New(r.now.Add(-d.Abs()).Truncate(time.Second)), nil
	}
	if err != nil {
		return nil, badInput("%w", err)
	}
	return timestamppb.New(t), nil
}

// compareTimes orders times, with unset ones first.
func compareTimes(a, b *timestamppb.Timestamp) int {
	return cmp.Or(cmp.Compare(a.GetSeconds(), b.GetSeconds()), cmp.Compare(a.GetNanos(), b.GetNanos()))
}
