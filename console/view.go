package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"html/template"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// view is what a template receives. Its methods do what depends on the visitor; the rest is in templateFuncs.
type view struct {
	// Data is the page's own value.
	Data    any
	Title   string
	Notices []notice
	// Tenant is the current tenant, and Zone the name of the visitor's time zone.
	Tenant, Zone string

	r         *request
	formToken string
}

func (r *request) newView(title string, data any) view {
	return view{Data: data, Title: title, Tenant: r.tenant, Zone: r.zone.Name(), r: r, formToken: r.console.cookies.ensureFormToken(r.w, r.in)}
}

// With returns the view with other data, for a part that needs both: {{template "part" ($.With .)}}.
func (v view) With(data any) view {
	v.Data = data
	return v
}

// Link returns the address of a page, and Here that of the current page; see request.link and request.here.
func (v view) Link(page string, params ...string) string { return v.r.link(page, params...) }
func (v view) Here(params ...string) string              { return v.r.here(params...) }

// Value returns a field of the query string or of the submitted form, as it was typed.
func (v view) Value(name string) string { return v.r.form.Get(name) }

var permissions = map[string]access.Permission{
	"read": access.Read, "read-payloads": access.ReadPayloads, "write": access.Write, "operate": access.Operate, "administer": access.Administer,
}

// Can reports whether the visitor has a permission for a tenant and a queue. "?" stands for at least one, and "*" for all.
func (v view) Can(permission, tenant, queue string) (bool, error) {
	p, exists := permissions[permission]
	if !exists {
		return false, fmt.Errorf("there is no permission %q", permission)
	}
	return v.r.can(p, tenant, queue), nil
}

var hiddenFields = template.Must(template.New("").Parse(`{{range .}}<input type="hidden" name="{{.Name}}" value="{{.Value}}">{{end}}`))

// Fields returns the hidden fields that every POST form needs: the token against forgery, an idempotency key, the tenant and the
// page to go back to. params are further names and values in turn.
func (v view) Fields(params ...string) (template.HTML, error) {
	back := v.r.value(backField)
	if isRead(v.r.in) {
		back = link(v.r.name, v.r.in.URL.Query())
	}
	values := pairs(append([]string{formTokenField, v.formToken, requestIDField, rand.Text(), "tenant", v.Tenant, backField, back}, params...)...)
	var fields []fact
	for name := range values {
		fields = append(fields, fact{name, values.Get(name)})
	}
	return executeHTML(hiddenFields, fields)
}

// Time shows a time in the visitor's zone, and Ago its distance from now. Each has the other as its tooltip, and shows a dash for nil.
func (v view) Time(t *timestamppb.Timestamp) (template.HTML, error) {
	return timeElement(t, v.r.formatTime, v.r.formatRelative)
}

func (v view) Ago(t *timestamppb.Timestamp) (template.HTML, error) {
	return timeElement(t, v.r.formatRelative, v.r.formatTime)
}

var timeTemplate = template.Must(template.New("").Parse(`<time datetime="{{index . 0}}" title="{{index . 1}}">{{index . 2}}</time>`))

func timeElement(t *timestamppb.Timestamp, text, tooltip func(time.Time) string) (template.HTML, error) {
	if t == nil {
		return `<span class="none">–</span>`, nil
	}
	at := t.AsTime()
	return executeHTML(timeTemplate, []string{at.Format(time.RFC3339), tooltip(at), text(at)})
}

// pager holds the links of the part "pager". They are empty if there is no such page.
type pager struct{ First, Next string }

// Pager returns the links of a list, given the API's next_page_token. The list's own token is r.value(pageTokenField).
func (v view) Pager(nextToken string) pager {
	var p pager
	if v.r.value(pageTokenField) != "" {
		p.First = v.r.here()
	}
	if nextToken != "" {
		p.Next = v.r.here(pageTokenField, nextToken)
	}
	return p
}

// frame is what the layout shows around a page.
type frame struct {
	// Menu is empty if the visitor is unknown.
	Menu    []menuGroup
	Tenants []string
	// TenantPage is the page that the tenant picker opens.
	TenantPage        string
	Identity, Version string
	// Theme is "light", "dark", or empty to follow the system.
	Theme                 string
	CanSignIn, CanSignOut bool
	// IsReloadable is set if the page may show times and loading it again has no effect.
	IsReloadable bool
}

type menuGroup struct {
	Name  string
	Items []menuItem
}

type menuItem struct {
	Label, Address string
	IsCurrent      bool
}

// Frame returns the data of the layout.
func (v view) Frame() frame {
	r := v.r
	f := frame{Tenants: r.tenants, TenantPage: "./", Version: r.console.cfg.Version, CanSignOut: r.hasSession}
	if theme := cookieValue(r.in, themeCookie); theme == "light" || theme == "dark" {
		f.Theme = theme
	}
	if r.principal == nil {
		return f
	}
	f.IsReloadable = isRead(r.in)
	if r.principal.Name != access.Anonymous {
		f.Identity = r.principal.Name
	} else {
		f.CanSignIn = r.console.cfg.Access.Mode() != access.Off
	}
	section := cmp.Or(routes[r.name].section, r.name)
	group := func(name string, isAllowed bool, pagesAndLabels ...string) {
		g := menuGroup{Name: name}
		for i := 0; isAllowed && i < len(pagesAndLabels); i += 2 {
			page := pagesAndLabels[i]
			g.Items = append(g.Items, menuItem{Label: pagesAndLabels[i+1], Address: r.link(page), IsCurrent: page == section})
			if page == section {
				f.TenantPage = link(page, nil)
			}
		}
		if last := len(f.Menu) - 1; last >= 0 && f.Menu[last].Name == name {
			f.Menu[last].Items = append(f.Menu[last].Items, g.Items...)
		} else if isAllowed {
			f.Menu = append(f.Menu, g)
		}
	}
	group("", true, "", "Overview", "tasks", "Tasks", "jobs", "Jobs", "recurring", "Recurring", "executions", "Executions",
		"upcoming", "Upcoming", "dead-letters", "Dead letters")
	group("Operations", true, "queues", "Queues", "workers", "Workers", "tenants", "Tenants", "pause-rules", "Pause rules")
	group("Operations", r.can(access.Read, access.All, access.All), "cluster", "Cluster")
	group("Access", r.can(access.Administer, access.All, access.All), "tokens", "Tokens", "audit", "Audit log")
	return f
}
