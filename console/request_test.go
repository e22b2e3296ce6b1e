package console

import "testing"

func TestAddressesFromVisitorsStayInsideTheConsole(t *testing.T) {
	for address, want := range map[string]string{
		"job?id=a%2Fb&tenant=acme": "job?id=a%2Fb&tenant=acme",
		"./?window=1h":             "./?window=1h",
		"jobs?label=//x.example":   "jobs?label=%2F%2Fx.example",
		"":                         "fallback",
		"sign-out":                 "fallback",
		"//x.example":              "fallback",
		".///x.example":            "fallback",
		`\\x.example`:              "fallback",
		"https://x.example/jobs":   "fallback",
		"javascript:alert(1)":      "fallback",
		"../v1/jobs":               "fallback",
		"jobs?id=%zz":              "fallback",
	} {
		if got := ownPage(address, "fallback"); got != want {
			t.Errorf("ownPage(%q) = %q, want %q", address, got, want)
		}
	}
}
