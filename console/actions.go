package console

import (
	"fmt"
	"maps"
	"net/url"
)

// The names of the fields that the console itself adds to forms and links.
const (
	formTokenField = "form_token"
	requestIDField = "request_id"
	confirmedField = "confirmed"
	backField      = "back"
	pageTokenField = "page"
)

// requestID returns an idempotency key for the submitted form. It is the same if the form is submitted again, also through a
// confirmation page, and differs for each time that a form is shown.
func (r *request) requestID() string {
	if id := r.value(requestIDField); id != "" {
		return "console-" + id
	}
	return ""
}

// back returns the address of the page that had the submitted form, or fallback.
func (r *request) back(fallback string) string { return ownPage(r.value(backField), fallback) }

// done ends an action that succeeded. It opens the page at address with a notice, followed by the API's warnings.
func (r *request) done(address, format string, args ...any) error {
	notices := []notice{{Text: fmt.Sprintf(format, args...)}}
	for _, text := range r.caller.takeWarnings() {
		notices = append(notices, notice{Text: sentence(text), IsWarning: true})
	}
	r.console.cookies.setNotices(r.w, r.in, notices)
	redirect(r.w, address)
	return nil
}

// confirmation is a page that asks whether to go on with an action.
type confirmation struct {
	// Title is the question, and Text has paragraphs about the consequences.
	Title string
	Text  []string
	// Warning, if set, is highlighted above the text.
	Warning string
	// Facts describe what is affected.
	Facts []fact
	// Checkboxes has the field names and the labels of options that the visitor can add.
	Checkboxes []fact
	// Inputs is like Checkboxes, for optional text.
	Inputs []fact
	// Button is the label of the button that confirms. If it is empty, there is nothing to confirm and the page only leads back.
	Button        string
	IsDestructive bool
	// Fields are submitted with the confirmation, in addition to the fields of the original form. Use them to pin what was previewed.
	Fields url.Values
}

// fact is one entry of a description list.
type fact struct{ Name, Value string }

// isConfirmed reports whether the form comes from a confirmation page.
func (r *request) isConfirmed() bool { return r.in.PostForm.Get(confirmedField) != "" }

// confirm shows a confirmation page, which submits the same form to the same action again.
func (r *request) confirm(c confirmation) error {
	fields := maps.Clone(r.form)
	maps.Copy(fields, c.Fields)
	fields.Set(confirmedField, "yes")
	c.Fields = fields
	return r.render("confirm", c.Title, struct {
		confirmation
		Action, Back string
	}{c, r.name, r.back(r.link(""))})
}
