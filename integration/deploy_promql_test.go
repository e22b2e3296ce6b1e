package integration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// seriesSet maps the name of each metric to the labels of its series.
type seriesSet map[string][]map[string]string

var (
	promMatcher  = regexp.MustCompile(`(\w+)(=~|!~|!=|=)"([^"]*)"`)
	promGrouping = regexp.MustCompile(`\b(?:by|without|on|ignoring) \(([^)]*)\)`)
	// promNoNames matches ranges and the string arguments of functions.
	promNoNames = regexp.MustCompile(`\[[^\]]*\]|, "[^"]*"`)
	// promSelector also matches a function's name, with its parenthesis in the last group.
	promSelector = regexp.MustCompile(`\b([a-zA-Z_][\w:]*)(\{[^}]*\})?( *\()?`)
	promReplace  = regexp.MustCompile(`, "(\w+)", "\$1", "(\w+)"`)
	promTemplate = regexp.MustCompile(`\{\{ *(?:\$labels\.)?(\w+) *\}\}`)
	promKeywords = []string{"and", "or", "unless", "offset", "bool"}
)

// add reads a page of metrics, and adds the labels that Prometheus adds.
func (all seriesSet) add(page string) {
	for line := range strings.Lines(page) {
		if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' {
			labels := map[string]string{"job": "carillon", "instance": "node"}
			for _, m := range promMatcher.FindAllStringSubmatch(line, -1) {
				labels[m[1]] = m[3]
			}
			all[line[:end]] = append(all[line[:end]], labels)
		}
	}
}

// check returns the metrics, labels and label values that a PromQL expression uses and that do not exist. template is a legend or
// an annotation, which may name labels too. The expression's syntax is left to promtool.
func (all seriesSet) check(expr, template string) (problems []string) {
	known, used := map[string]bool{}, []string(nil)
	for _, m := range promGrouping.FindAllStringSubmatch(expr, -1) {
		used = append(used, strings.Split(m[1], ", ")...)
	}
	for _, m := range promReplace.FindAllStringSubmatch(expr, -1) {
		known[m[1]], used = true, append(used, m[2])
	}
	for _, m := range promTemplate.FindAllStringSubmatch(template, -1) {
		used = append(used, m[1])
	}
	bare := promNoNames.ReplaceAllString(promGrouping.ReplaceAllString(expr, ""), "")
	for _, m := range promSelector.FindAllStringSubmatch(bare, -1) {
		name := m[1]
		if m[3] != "" || slices.Contains(promKeywords, name) {
			continue
		}
		if len(all[name]) == 0 {
			problems = append(problems, "no metric "+name)
			continue
		}
		for label := range all[name][0] {
			known[label] = true
		}
		for _, matcher := range promMatcher.FindAllStringSubmatch(m[2], -1) {
			if !all.matches(name, matcher[1], matcher[2], matcher[3]) {
				problems = append(problems, fmt.Sprintf("no series %s{%s}", name, matcher[0]))
			}
		}
	}
	for _, label := range used {
		if !known[label] {
			problems = append(problems, "no label "+label)
		}
	}
	return problems
}

// matches reports whether a matcher selects a series of the metric. A negative matcher or a dashboard variable needs only the label.
func (all seriesSet) matches(name, label, operator, pattern string) bool {
	if operator[0] == '!' || strings.HasPrefix(pattern, "$") {
		pattern = ".+"
	}
	wanted := regexp.MustCompile("^(?:" + pattern + ")$")
	return slices.ContainsFunc(all[name], func(labels map[string]string) bool { return wanted.MatchString(labels[label]) })
}

func TestMissingMetricsAndLabelsAreFound(t *testing.T) {
	all := seriesSet{}
	all.add("# HELP late_bucket text\nlate_bucket{queue=\"mail\",le=\"10\"} 1\n")
	for _, c := range []struct{ expr, template, want string }{
		{`sum by (job, queue) (rate(late_bucket{le=~"10|10.0"}[5m] offset 1h)) > 0`, "{{ $labels.queue }}", ""},
		{`late_bucket / late_count`, "", "no metric late_count"},
		{`late_bucket{le="7"}`, "", `no series late_bucket{le="7"}`},
		{`late_bucket{tenant=~"$tenant"}`, "", `no series late_bucket{tenant=~"$tenant"}`},
		{`max by (tenant) (late_bucket)`, "", "no label tenant"},
		{`late_bucket`, "{{shard}}", "no label shard"},
	} {
		if got := strings.Join(all.check(c.expr, c.template), "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.expr, got, c.want)
		}
	}
}
