package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	defaultTenant = "default"
	// maxSuggestedTenants limits the names that the tenant picker offers. Others can be typed.
	maxSuggestedTenants = 200
)

// request is one request for a page or an action.
type request struct {
	// api and ctx make calls as the visitor. Several goroutines may use them.
	api *clients
	ctx context.Context
	// tenant is the tenant that the page is about. It is never empty.
	tenant string
	// tenants are some of the tenants that the visitor may read, in order.
	tenants []string
	// now is the time on the clock that schedules jobs, which may be virtual. zone is the visitor's time zone.
	now  time.Time
	zone *cron.Zone
	// form has the values of the query string and of a submitted form.
	form url.Values

	console *console
	w       http.ResponseWriter
	in      *http.Request
	// name is the name of the route.
	name   string
	caller *caller
	// principal is nil until the visitor has been identified.
	principal  *access.Principal
	hasSession bool
	// peeked has the results of peekExecution. Only the goroutine of the page uses it.
	peeked map[string]*v1.Execution
}

func (c *console) newRequest(ctx context.Context, w http.ResponseWriter, in *http.Request, name string) *request {
	who := &caller{origin: in, withholdsAudited: isRead(in) && in.Header.Get(refreshHeader) != ""}
	query := in.URL.Query()
	return &request{
		api: c.api, ctx: ctx, tenant: cmp.Or(query.Get("tenant"), defaultTenant), now: time.Now(), zone: viewerZone(in), form: query,
		console: c, w: w, in: in, name: name, caller: who, peeked: map[string]*v1.Execution{},
	}
}

// loadContext reads what every page needs: the time and the tenants.
func (r *request) loadContext() error {
	clock, err := call(r, r.api.Cluster.GetClock, &v1.GetClockRequest{})
	if err != nil {
		return err
	}
	r.now = clock.Clock.GetTime().AsTime()

	// The list only fills the picker, so pages also work when it cannot be read.
	listed, _ := call(r, r.api.Tenants.ListTenants, &v1.ListTenantsRequest{PageSize: maxSuggestedTenants, Stale: true})
	for _, t := range listed.GetTenants() {
		r.tenants = append(r.tenants, t.Name)
	}
	for _, g := range r.principal.Grants {
		r.tenants = append(r.tenants, g.Tenants...)
	}
	r.tenants = slices.DeleteFunc(append(r.tenants, defaultTenant), func(name string) bool {
		return strings.HasSuffix(name, access.All) || !r.can(access.Read, name, access.Any)
	})
	slices.Sort(r.tenants)
	r.tenants = slices.Compact(r.tenants)

	r.tenant = cmp.Or(r.value("tenant"), defaultTenant)
	if r.value("tenant") == "" && len(r.tenants) > 0 && !slices.Contains(r.tenants, defaultTenant) {
		r.tenant = r.tenants[0]
	}
	return nil
}

// value returns a field of the form or the query string, without surrounding space.
func (r *request) value(name string) string { return strings.TrimSpace(r.form.Get(name)) }

// can reports whether the visitor has a permission. tenant and queue may be access.Any or access.All.
func (r *request) can(p access.Permission, tenant, queue string) bool {
	return r.principal != nil && r.principal.Allows(p, tenant, queue)
}

// link returns the relative address of a page for the current tenant. params are names and values in turn. Empty values are left
// out, and "tenant" selects another tenant.
func (r *request) link(page string, params ...string) string {
	return r.linkWith(page, url.Values{}, params)
}

// here returns the address of the current page with some parameters changed. It goes back to the first page of a list.
func (r *request) here(params ...string) string {
	query := r.in.URL.Query()
	query.Del(pageTokenField)
	return r.linkWith(r.name, query, params)
}

func (r *request) linkWith(page string, query url.Values, params []string) string {
	query.Set("tenant", r.tenant)
	for name, values := range pairs(params...) {
		query[name] = values
	}
	if query.Get("tenant") == defaultTenant {
		query.Del("tenant")
	}
	return link(page, query)
}

// pairs returns the query for names and values that are given in turn.
func pairs(params ...string) url.Values {
	query := url.Values{}
	for pair := range slices.Chunk(params, 2) {
		query.Set(pair[0], pair[1])
	}
	return query
}

// link returns the relative address of a page, without the empty values of query.
func link(page string, query url.Values) string {
	kept := url.Values{}
	for name, values := range query {
		for _, value := range values {
			if value != "" {
				kept.Add(name, value)
			}
		}
	}
	if len(kept) == 0 {
		return cmp.Or(url.PathEscape(page), "./")
	}
	return cmp.Or(url.PathEscape(page), "./") + "?" + kept.Encode()
}

// ownPage returns address if it is the relative address of one of the console's pages, and otherwise fallback. Every address that
// comes from a visitor must pass through it before it is used for a redirect or a link.
func ownPage(address, fallback string) string {
	page, rawQuery, _ := strings.Cut(address, "?")
	page = strings.TrimPrefix(page, "./")
	query, err := url.ParseQuery(rawQuery)
	if address == "" || err != nil || routes[page].page == nil {
		return fallback
	}
	return link(page, query)
}
