package console

import (
	"cmp"
	"crypto/rand"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const pauseRulesPerPage = 100

// pauseRuleRow is a rule in the page "pause-rules".
type pauseRuleRow struct {
	*v1.PauseRule
	State badge
	// Jobs is the address of the list of matching jobs, in the current tenant if the rule covers all.
	Jobs       string
	CanOperate bool
}

// pauseRulesPage lists the rules of all tenants that the visitor may read, or the one that the parameter "id" names.
func pauseRulesPage(r *request) error {
	res, err := listPauseRules(r)
	if err != nil {
		return err
	}
	page := struct {
		Rules     []pauseRuleRow
		NextToken string
	}{NextToken: res.NextPageToken}
	for _, rule := range res.Rules {
		jobs := pairs("tenant", cmp.Or(rule.Tenant, r.tenant))
		jobs["label"] = rule.Label
		row := pauseRuleRow{
			PauseRule: rule, State: badge{Label: "In effect", Tone: "warn"}, Jobs: link("jobs", jobs),
			CanOperate: r.can(access.Operate, cmp.Or(rule.Tenant, access.All), access.All),
		}
		if rule.Over {
			row.State = badge{Label: "Ended", Tone: "neutral"}
		}
		page.Rules = append(page.Rules, row)
	}
	return r.render("pause-rules", "Pause rules", page)
}

func listPauseRules(r *request) (*v1.ListPauseRulesResponse, error) {
	if id := r.value("id"); id != "" {
		res, err := call(r, r.api.Pauses.GetPauseRule, &v1.GetPauseRuleRequest{Id: id})
		return &v1.ListPauseRulesResponse{Rules: []*v1.PauseRule{res.GetRule()}}, err
	}
	return call(r, r.api.Pauses.ListPauseRules, &v1.ListPauseRulesRequest{PageSize: pauseRulesPerPage, PageToken: r.value(pageTokenField)})
}

// pauseRuleCreatePage suggests an id, which makes it safe to submit the form twice.
func pauseRuleCreatePage(r *request) error {
	r.form.Set("id", "pause-"+strings.ToLower(rand.Text()[:6]))
	return r.render("pause-rule-create", "Create a pause rule", (*problem)(nil))
}

// pauseRuleFields names the inputs that the fields of a CreatePauseRuleRequest come from.
var pauseRuleFields = map[string]string{"rule.id": "The ID", "rule.label": "A label", "rule.reason": "The reason", "rule.until": "The end"}

func createPauseRule(r *request) error {
	rule, err := readPauseRule(r)
	if err == nil {
		if _, err = call(r, r.api.Pauses.CreatePauseRule, &v1.CreatePauseRuleRequest{Rule: rule}); err == nil {
			return r.done(r.link("pause-rules"), "Rule %s pauses the matching jobs. Executions that are running continue.", rule.Id)
		}
	}
	p := problemOf(err)
	if p.Status != http.StatusBadRequest && p.Status != http.StatusConflict {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(p.Fields)) {
		if field, _, _ := strings.Cut(path, "["); pauseRuleFields[field] != "" {
			p.Message = sentence(pauseRuleFields[field] + " " + p.Fields[path])
		}
	}
	return r.renderStatus(p.Status, "pause-rule-create", "Create a pause rule", p)
}

func readPauseRule(r *request) (rule *v1.PauseRule, err error) {
	rule = &v1.PauseRule{Id: r.value("id"), Tenant: r.tenant, Reason: r.value("reason"), PausedBy: r.actorName()}
	if r.value("all-tenants") != "" {
		rule.Tenant = ""
	}
	for line := range strings.Lines(r.value("labels")) {
		if label := strings.TrimSpace(line); label != "" {
			rule.Label = append(rule.Label, label)
		}
	}
	if rule.Id == "" || len(rule.Label) == 0 {
		return nil, badInput("a pause rule needs an ID and at least one label")
	}
	rule.ResumeRule, rule.Until, err = readPause(r)
	return rule, err
}

// deletePauseRule pins the rule's creation time, so that submitting the confirmation again cannot delete a new rule with the same id.
func deletePauseRule(r *request) error {
	id, address := r.value("id"), r.link("pause-rules")
	res, err := call(r, r.api.Pauses.GetPauseRule, &v1.GetPauseRuleRequest{Id: id})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return r.done(address, "Rule %s was already deleted.", id)
	} else if err != nil {
		return err
	}
	rule := res.Rule
	identity := strconv.FormatUint(rule.Version, 10) + " " + rule.CreateTime.AsTime().Format(time.RFC3339Nano)
	if !r.isConfirmed() {
		text := "The jobs that it matches are resumed, unless another pause applies to them."
		if rule.Over {
			text = "It has ended, and no longer pauses anything."
		}
		return r.confirm(confirmation{
			Title: "Delete pause rule " + id + "?", Text: []string{text}, Button: "Delete the rule", IsDestructive: true, Fields: pairs("created", identity),
			Facts: withValues([]fact{
				{"Tenant", cmp.Or(rule.Tenant, "All tenants")}, {"Labels", strings.Join(rule.Label, ", ")}, {"Reason", rule.Reason},
				{"Missed runs", cmp.Or(catchUpInWords[rule.ResumeRule], "Follow each job's catch-up policy")},
			}),
		})
	}
	if r.value("created") != identity {
		return r.done(address, "That rule was already deleted. A newer rule with the ID %s was left alone.", id)
	}
	_, err = call(r, r.api.Pauses.DeletePauseRule, &v1.DeletePauseRuleRequest{Id: id, ExpectedVersion: rule.Version})
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	return r.done(address, "Rule %s was deleted.", id)
}
