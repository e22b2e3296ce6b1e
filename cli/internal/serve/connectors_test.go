package serve

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

// describeConnectors returns a line for each connector in a configuration file.
func describeConnectors(t *testing.T, content string) (text string, err error) {
	err = parseServe(t, configFile(t, content), func(c *cli.Context) error {
		for _, d := range connectorsOf(c) {
			text += fmt.Sprintln(d.ID(), d.Grants, d.Files)
		}
		return nil
	})
	return text, err
}

func TestConnectorsGetOnlyTheirOwnGrantsAndNeedNoFileAtTheStart(t *testing.T) {
	t.Setenv("CARILLON_TENANT", "ignored")
	t.Setenv("CARILLON_SLACK_URL", "ignored")
	got, err := describeConnectors(t, `
relays:
  - {name: a, queue: {mail: 3, sms: 1}, url: "https://a.example", secret-file: [new, old], max-retry-after: 1d}
notifications:
  - {name: a, queue: mail, slack-url-file: slack}
  - {name: b, all-tenants: yes, mail-to: a@a.example, smtp-addr: "a.example:25", smtp-user: u, smtp-password-file: password, smtp-ca: ca}
outboxes:
  - {name: a, database-url-file: db, tenant: "shop, eu.*"}
`)
	const want = `relay/a [{worker [*] [mail sms] false}] [new old]
notification/a [{viewer [default] [mail] true} {producer [carillon.connectors] [carillon.notify.a] true}] [slack]
notification/b [{viewer [*] [*] true} {producer [carillon.connectors] [carillon.notify.b] true}] [password ca]
outbox/a [{producer [shop eu.*] [*] false}] [db]
`
	if got != want || err != nil {
		t.Errorf("got %v and\n%swant\n%s", err, got, want)
	}
}

func TestAMistakeInAConnectorNamesItsLine(t *testing.T) {
	const relay = "relays:\n- name: a\n  queue: q\n  url: https://a.example\n"
	const notification = "notifications:\n- name: a\n  slack-url-file: absent\n"
	full := "outboxes:\n"
	for i := range maxConnectors {
		full += fmt.Sprintf("- {name: %048d, database-url-file: db}\n", i)
	}
	if _, err := describeConnectors(t, full+"relays: []"); err != nil {
		t.Errorf("at the limits: %v", err)
	}
	for _, tc := range [][2]string{
		{full + "- name: a", `:1: outboxes: has 65 entries`},
		{"relays:\n- name: " + strings.Repeat("a", 49), `:2: name: must be 1 to 48`},
		{"relay: []", `:1: unknown key "relay"; did you mean relays`},
		{"relays:\n  name: a", `:1: relays: must be a list`},
		{"join:\n- a: b", `:1: join: lists and mappings cannot be nested`},
		{"relays:\n- queue: q", `:2: the relay has no name`},
		{"relays:\n- name: a", `:2: relay a: url is missing`},
		{"relays:\n- name: a\n  url: https://u:hidden@a b", `:3: relay a: url: is malformed`},
		{"relays:\n- name: a\n  queue: '*'", `:3: queue: "\*" is not a valid name`},
		{relay + "- b", `:5: relays: expected "key: value"`},
		{relay + strings.TrimPrefix(relay, "relays:\n"), `:5: the relay on line 2 is also named a`},
		{relay + "  queue: r", `:5: queue: is already set on line 3`},
		{relay + "  secret_file: s", `:5: unknown key "secret_file"; did you mean secret-file`},
		{relay + "  secret-file: whsec_hidden", `:5: secret-file: takes the name of a file`},
		{relay + "  timeout: soon", `:5: timeout: `},
		{relay + "  lease: 1ms", `:5: relay a: .*lease: want 1 s`},
		{relay + "  token: hidden", `:5: token: does not apply to a connector`},
		{"notifications:\n- name: a", `:2: notification a: a destination is missing`},
		{notification + "  console-url: nowhere", `:4: notification a: console-url: want`},
		{notification + "  mail-to: a@a.example", `:4: notification a: mail-to needs smtp-addr`},
		{notification + "  tenant: ''", `:4: tenant: is empty`},
		{"outboxes:\n- name: a", `:2: outbox a: database-url-file is missing`},
		{"outboxes:\n- name: a\n  tenant: []", `:3: tenant: is empty`},
		{"outboxes:\n- name: a\n  database-url-file: postgres://u:hidden@db/shop", `:3: database-url-file: takes the name of a file`},
		{"a: &a {" + strings.Repeat("k", 1000) + ": v}\nrelays: [" + strings.Repeat("*a,", 2000) + "]", `:2: YAML aliases expand`},
	} {
		_, err := describeConnectors(t, tc[0])
		text := fmt.Sprint(err)
		if !regexp.MustCompile("^carillon.yaml"+tc[1]).MatchString(text) || strings.Contains(text, "hidden") || exit.Code(t.Context(), err) != exit.Usage {
			t.Errorf("got %v, want a usage error that matches %s", err, tc[1])
		}
	}
}
