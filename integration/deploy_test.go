package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const runbookURL = "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#"

// promRule is an alerting or a recording rule.
type promRule struct {
	Alert, Record, Expr string
	Labels, Annotations map[string]string
}

func promRules(t *testing.T) (rules []promRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []promRule } }
	if err := yaml.Unmarshal([]byte(readDoc(t, "../deploy/prometheus/alerts.yml")), &file); err != nil || len(file.Groups) == 0 {
		t.Fatalf("no rules: %v", err)
	}
	for _, group := range file.Groups {
		rules = append(rules, group.Rules...)
	}
	return rules
}

// dashboardQuery is a PromQL expression of a panel or a variable.
type dashboardQuery struct{ Expr, LegendFormat string }

func dashboardQueries(t *testing.T) (queries []dashboardQuery) {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title, Type string
			Datasource  struct{ UID string }
			Targets     []dashboardQuery
		}
		Templating struct {
			List []struct{ Type, Query string }
		}
	}
	if err := json.Unmarshal([]byte(readDoc(t, "../deploy/grafana/carillon.json")), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("no panels: %v", err)
	}
	for _, panel := range dashboard.Panels {
		if panel.Type != "row" && (len(panel.Targets) == 0 || panel.Datasource.UID != "${datasource}") {
			t.Errorf("panel %q has no query, or does not use the data source variable", panel.Title)
		}
		queries = append(queries, panel.Targets...)
	}
	labelValues := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)
	for _, variable := range dashboard.Templating.List {
		if variable.Type == "query" {
			queries = append(queries, dashboardQuery{Expr: labelValues.ReplaceAllString(variable.Query, "count by ($2) ($1)")})
		}
	}
	return queries
}

func TestEveryAlertIsTestedAndDocumented(t *testing.T) {
	fires, isSilent := map[string]bool{}, map[string]bool{}
	names, _ := filepath.Glob("../deploy/prometheus/*_test.yml") // the pattern is valid
	for _, name := range names {
		var file struct {
			Tests []struct {
				Checks []struct {
					Alertname string
					Expected  []any `yaml:"exp_alerts"`
				} `yaml:"alert_rule_test"`
			}
		}
		if err := yaml.Unmarshal([]byte(readDoc(t, name)), &file); err != nil {
			t.Fatal(err)
		}
		for _, test := range file.Tests {
			for _, check := range test.Checks {
				fires[check.Alertname] = fires[check.Alertname] || len(check.Expected) > 0
				isSilent[check.Alertname] = isSilent[check.Alertname] || len(check.Expected) == 0
			}
		}
	}
	anchors, guide := headingAnchors(readDoc(t, runbook)), readDoc(t, "../docs/operations/monitoring.md")
	for _, rule := range slices.DeleteFunc(promRules(t), func(r promRule) bool { return r.Alert == "" }) {
		if !fires[rule.Alert] || !isSilent[rule.Alert] {
			t.Errorf("%s needs a unit test in which it fires and one in which it is silent", rule.Alert)
		}
		row := regexp.MustCompile("`" + strings.TrimPrefix(rule.Alert, "Carillon") + "`[^|]*\\| " + rule.Labels["severity"] + " \\|")
		if !row.MatchString(guide) {
			t.Errorf("monitoring.md does not list %s with its severity", rule.Alert)
		}
		links := []string{rule.Annotations["runbook_url"]}
		if links[0] == runbookURL+"{{ $labels.alarm }}" {
			links = nil
			excluded := strings.Split(promMatcher.FindStringSubmatch(rule.Expr)[3], "|")
			for _, alarm := range runbookAlarms(t) {
				if !slices.Contains(excluded, alarm) {
					links = append(links, runbookURL+alarm)
				}
			}
		}
		for _, link := range links {
			if anchor, ok := strings.CutPrefix(link, runbookURL); !ok || !slices.Contains(anchors, anchor) {
				t.Errorf("%s links to %q, which is not in the runbook", rule.Alert, link)
			}
		}
	}
}

// runbookAlarms returns the alarms in the runbook's first table, sorted.
func runbookAlarms(t *testing.T) (alarms []string) {
	for _, row := range regexp.MustCompile("(?m)^\\| \\[`([^\\]]*)`\\]\\(#").FindAllStringSubmatch(readDoc(t, runbook), -1) {
		alarms = append(alarms, strings.Split(row[1], "`, `")...)
	}
	slices.Sort(alarms)
	return alarms
}

// scrapeAll returns the series of the nodes that respond.
func scrapeAll(nodes ...*server) seriesSet {
	all := seriesSet{}
	for _, s := range nodes {
		if status, page := s.get("/metrics"); status == http.StatusOK {
			all.add(page + "up 1\n")
		}
	}
	return all
}

// missingSeries returns what the rules and the dashboard use and all lacks.
func missingSeries(all seriesSet, rules []promRule, queries []dashboardQuery) (missing []string) {
	for _, rule := range rules {
		for _, problem := range all.check(rule.Expr, rule.Annotations["summary"]) {
			missing = append(missing, rule.Alert+rule.Record+": "+problem)
		}
		if strings.HasPrefix(rule.Record, "job_queue:") { // by convention, the name begins with the labels
			all[rule.Record] = []map[string]string{{"job": "carillon", "queue": "mail"}}
		}
	}
	for _, query := range queries {
		for _, problem := range all.check(query.Expr, query.LegendFormat) {
			missing = append(missing, query.Expr+": "+problem)
		}
	}
	return missing
}

func TestAClusterExportsEveryMetricOfTheRulesAndTheDashboard(t *testing.T) {
	parallel(t)
	rules, queries := promRules(t), dashboardQueries(t)
	archive := t.TempDir()
	f := startFleet(t, 3, "--shards", "1", "--archive-to", archive, "--locality", "region=eu")
	s := f.nodes[0]
	s.awaitStatus("the shard has three voters", whole)
	s.setRegions("eu", "us")
	standby := startServer(t, "", "--name", "n4", "--join", s.addr, "--cluster-secret-file", f.secret, "--archive-to", archive, "--locality", "region=us")
	standby.awaitStandbys(time.Now())
	r := newReader(t, s)
	r.types(`carillon jobs create --id nightly-report --cron '30 2 * * *' --label carillon/expect-success=26h
		carillon events consumers create archive --all-tenants
		carillon jobs create --id fails --queue mail --in 0s --max-attempts 1`)
	s.complete(failed(s.claimOne("w", "mail"), "w", "no route"), carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
	r.types("carillon jobs create --id waits --queue mail --in 0s && carillon cluster verify")
	for _, entry := range []string{
		"Executions start late", "A queue is failing", "Dead letters are growing", "A recurring job has not succeeded", "An event consumer is behind",
	} {
		r.types(fences(t, runbook, entry, 1)[0].text)
	}
	scraped := append(slices.Clone(f.nodes), startOutboxRelay(t, s))
	series := scrapeAll(scraped...)
	var alarms []string
	for _, labels := range scrapeAll(s)["carillon_alarm_raised"] {
		alarms = append(alarms, labels["alarm"])
	}
	if slices.Sort(alarms); !slices.Equal(alarms, runbookAlarms(t)) {
		t.Errorf("the node exports the alarms %v, and the runbook lists %v", alarms, runbookAlarms(t))
	}
	// Some series appear only with the next periodic check. Those of server errors appear when the quorum is lost, below.
	serverErrors := func(problem string) bool { return strings.HasPrefix(problem, "CarillonCallsFailing: no series") }
	testwait.NoError(t, func() error {
		if missing := slices.DeleteFunc(missingSeries(series, rules, queries), serverErrors); len(missing) > 0 {
			series = scrapeAll(scraped...)
			return errors.New(strings.Join(missing, "\n"))
		}
		return nil
	})

	s.awaitSamples("carillon_shards_without_leader 0", "carillon_control_quorum 1", `carillon_alarm_raised{alarm="node-silent"} 0`)
	// The survivor is a follower, which must notice by itself that the leader is gone.
	leader := f.leaderOf(s, s.status().GetShards()[0].GetId())
	s = f.nodes[slices.IndexFunc(f.nodes, func(n *server) bool { return n != leader })]
	for _, n := range f.nodes {
		if n != s {
			n.kill()
		}
	}
	s.awaitSamples("carillon_shards_without_leader 1", "carillon_control_quorum 0", `carillon_alarm_raised{alarm="node-silent"} 1`)
	if _, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(0)}}); err == nil {
		t.Fatal("a job was accepted without a quorum")
	}
	series["carillon_rpc_seconds_count"] = scrapeAll(s)["carillon_rpc_seconds_count"]
	if missing := missingSeries(series, rules, queries); len(missing) > 0 {
		t.Error(strings.Join(missing, "\n"))
	}
}

// startOutboxRelay runs a relay of an empty outbox, and returns its metrics listener.
func startOutboxRelay(t *testing.T, s *server) *server {
	db, url := testdb.New(t, dburl.SQLite)
	if err := sqljobs.New(sqljobs.SQLite).CreateTables(t.Context(), db); err != nil {
		t.Fatal(err)
	}
	listener := &server{t: t, addr: freeAddr(t), http: http.DefaultClient}
	keepRunning(t, "CARILLON_DATABASE_URL="+url, binary(t), "outbox", "run", "--addr", s.addr, "--metrics-listen", listener.addr)
	return listener
}

// awaitSamples waits until the node's metrics contain each of the lines.
func (s *server) awaitSamples(lines ...string) {
	s.t.Helper()
	await(s.t, fmt.Sprint("the metrics contain ", lines), func() bool {
		_, page := s.get("/metrics")
		return !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(page, "\n"+line+"\n") })
	})
}
