package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	tenantsPerPage = 100
	// maxTopTenants is the most tenants that GetCluster ranks.
	maxTopTenants = 100
	// quotaWarningPercent is the usage from which a quota is highlighted.
	quotaWarningPercent = 80
)

var tenantLimits = []limitField{
	{Name: "start_rate", Label: "Rate", Help: "How often attempts may start, including retries. For example 100/s or 5/10 min."},
	{Name: "weight", Label: "Weight", Default: "1", Help: "The tenant's share of a busy queue's workers relative to other tenants, from 1 to 1,000."},
	{Name: "max_pending_jobs", Label: "Pending jobs", Help: "Recurring jobs, and one-time jobs that are not due yet."},
	{Name: "max_ready_executions", Label: "Ready executions", Help: "Executions that wait for a worker or for the end of a pause."},
	{Name: "max_stored_bytes", Label: "Stored data", IsSize: true, Help: "Jobs, payloads and history, before compression. For example 10 GiB."},
}

// tenantRow is a tenant with its recent load. Either part of the load is nil if it is unknown.
type tenantRow struct {
	*v1.Tenant
	Hot  *v1.HotSpot
	Load *v1.TenantLoad
}

// quotaUsage is how much of one quota is used.
type quotaUsage struct {
	Name, Used, Limit, Tone string
	Percent                 int
}

// Quotas returns the usage of the quotas that are set, if the visitor may see it.
func (t tenantRow) Quotas() (quotas []quotaUsage) {
	add := func(name string, used, limit uint64, format func(uint64) string) {
		if limit == 0 || t.Usage == nil {
			return
		}
		q := quotaUsage{Name: name, Used: format(used), Limit: format(limit), Tone: "accent", Percent: min(int(100*float64(used)/float64(limit)), 99)}
		if used >= limit {
			q.Tone, q.Percent = "bad", 100
		} else if q.Percent >= quotaWarningPercent {
			q.Tone = "warn"
		}
		quotas = append(quotas, q)
	}
	count := func(n uint64) string { return formatCount(n) }
	add("Pending jobs", t.Usage.GetPendingJobs(), t.MaxPendingJobs, count)
	add("Ready executions", t.Usage.GetReadyExecutions(), t.MaxReadyExecutions, count)
	add("Stored data", t.Usage.GetStoredBytes(), t.MaxStoredBytes, func(n uint64) string { return formatBytes(int64(n)) })
	return quotas
}

// IsAtQuota reports whether the tenant's new work is rejected.
func (t tenantRow) IsAtQuota() bool {
	return slices.ContainsFunc(t.Quotas(), func(q quotaUsage) bool { return q.Percent == 100 })
}

func (t tenantRow) State() badge {
	switch {
	case t.Deleting:
		return badge{Label: "Deleting", Tone: "bad"}
	case t.Paused:
		return badge{Label: "Paused", Tone: "warn"}
	case t.IsAtQuota():
		return badge{Label: "At its quota", Tone: "bad"}
	}
	return badge{Label: "Active", Tone: "good"}
}

// Limits summarizes the limits that are not quotas.
func (t tenantRow) Limits() string {
	var set []string
	if t.StartRate != nil {
		set = append(set, formatRate(t.StartRate))
	}
	if t.Weight > 1 {
		set = append(set, "weight "+formatCount(t.Weight))
	}
	return strings.Join(set, ", ")
}

// tenantList is the data of the page "tenants".
type tenantList struct {
	Tenants   []tenantRow
	NextToken string
	// HasLoad is set if the visitor may see the cluster's load, and HasJobs if jobs were counted as well.
	HasLoad, HasJobs bool
	LoadProblem      *problem
}

// tenantsPage lists the tenants that have settings. The API cannot list the others, so the first page adds those that are busy, large or
// named in the visitor's grants.
func tenantsPage(r *request) error {
	res, err := call(r, r.api.Tenants.ListTenants, &v1.ListTenantsRequest{PageSize: tenantsPerPage, PageToken: r.value(pageTokenField)})
	if err != nil {
		return err
	}
	list := tenantList{NextToken: res.NextPageToken, HasLoad: r.can(access.Read, access.All, access.All)}
	var cluster *v1.GetClusterResponse
	if list.HasLoad {
		req := &v1.GetClusterRequest{TopHot: maxTopTenants}
		if list.HasJobs = r.value("count") != ""; list.HasJobs {
			req.TopTenants = maxTopTenants
		}
		cluster, err = call(r, r.api.Cluster.GetCluster, req)
		list.LoadProblem = problemOf(err)
	}
	rows := map[string]*tenantRow{}
	for _, t := range res.Tenants {
		rows[t.Name] = &tenantRow{Tenant: t}
	}
	// A name beyond a page that is not the last may have settings, and is left for the page that has them.
	row := func(name string) *tenantRow {
		isOnPage := res.NextPageToken == "" || len(res.Tenants) > 0 && name < res.Tenants[len(res.Tenants)-1].Name
		if rows[name] == nil && isOnPage && r.value(pageTokenField) == "" {
			rows[name] = &tenantRow{Tenant: &v1.Tenant{Name: name}}
		}
		return cmp.Or(rows[name], &tenantRow{})
	}
	for _, name := range r.tenants {
		row(name)
	}
	for _, hot := range cluster.GetHot().GetTenants() {
		row(hot.Tenant).Hot = hot
	}
	for _, load := range cluster.GetTenants() {
		row(load.Tenant).Load = load
	}
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		list.Tenants = append(list.Tenants, *rows[name])
	}
	return r.render("tenants", "Tenants", list)
}

// tenantView is the data of the page "tenant".
type tenantView struct {
	Tenant     tenantRow
	Pause      pauseControls
	Settings   []fact
	Throughput throughput
	CanOperate bool
}

func tenantPage(r *request) error {
	name := cmp.Or(r.value("name"), r.tenant)
	res, err := call(r, r.api.Tenants.GetTenant, &v1.GetTenantRequest{Name: name})
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	r.tenant = name
	t := cmp.Or(res.GetTenant(), &v1.Tenant{Name: name})
	page := tenantView{
		Tenant: tenantRow{Tenant: t}, Pause: pauseControls{"tenant", t}, Settings: limitFacts(tenantLimits, t),
		Throughput: throughputCharts(r, name, ""), CanOperate: r.can(access.Operate, access.All, access.All) && !t.Deleting,
	}
	if t.Retention != nil {
		page.Settings = append(page.Settings, fact{"Keeps finished executions", formatDuration(t.Retention.AsDuration())})
	}
	return r.render("tenant", "Tenant "+name, page)
}

func tenantStore(r *request) settingsStore {
	name := r.value("name")
	return settingsStore{
		noun:  "tenant",
		empty: func() proto.Message { return &v1.Tenant{Name: name} },
		get: func() (proto.Message, error) {
			res, err := call(r, r.api.Tenants.GetTenant, &v1.GetTenantRequest{Name: name})
			return res.GetTenant(), err
		},
		create: func(settings proto.Message) error {
			_, err := call(r, r.api.Tenants.CreateTenant, &v1.CreateTenantRequest{Tenant: settings.(*v1.Tenant)})
			return err
		},
		update: func(settings proto.Message, fields []string, version uint64) error {
			req := &v1.UpdateTenantRequest{Name: name, Tenant: &v1.TenantPatch{}, UpdateMask: &fieldmaskpb.FieldMask{Paths: fields}, ExpectedVersion: version}
			copySettings(req.Tenant, settings, fields)
			_, err := call(r, r.api.Tenants.UpdateTenant, req)
			return err
		},
	}
}

func pauseTenant(r *request) error      { return tenantStore(r).pause(r) }
func resumeTenant(r *request) error     { return tenantStore(r).resume(r) }
func saveTenantLimits(r *request) error { return tenantStore(r).saveLimits(r, tenantLimits) }

func tenantLimitsPage(r *request) error {
	return tenantStore(r).limitsPage(r, tenantLimits, r.can(access.Operate, access.All, access.All))
}
