package crontab

import (
	"fmt"
	"net"
	"net/mail"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
)

const (
	// maxMailBytes limits MAILTO and MAILFROM after expansion, and maxExpansions the variables in each.
	maxMailBytes  = 4096
	maxExpansions = 8
	// maxMailWarnings is the number of warnings for one file.
	maxMailWarnings = 20
)

var (
	// listItem matches what is between the commas or semicolons of a list, outside quotes.
	listItem = regexp.MustCompile(`("[^"]*"|[^,;])+`)
	// trailingComment is part of the value for cron. Its words must not be taken for local users.
	trailingComment = regexp.MustCompile(`(^|\s)#[^">]*$`)
)

// mailVariable returns MAILTO or MAILFROM. As in cronie, they may refer to other variables. References that are not expanded remain.
func (l *line) mailVariable(name string) (value string, isSet bool) {
	value, isSet = l.LookUp(name)
	if len(value) > maxMailBytes || strings.Count(value, "$") > maxExpansions {
		return value, isSet
	}
	return os.Expand(value, func(name string) string {
		switch value, ok := l.LookUp(name); {
		case name == "LOGNAME", name == "USER" && !ok:
			return l.account.name
		case ok && len(value) <= maxMailBytes:
			return value
		}
		return "${" + name + "}"
	}), isSet
}

// addresses splits the value of MAILTO at commas, semicolons and spaces. It also returns the parts that are not addresses.
func addresses(list string) (valid, invalid []string) {
	if len(list) > maxMailBytes {
		return nil, []string{list}
	}
	if comment := trailingComment.FindString(list); comment != "" {
		list, invalid = strings.TrimSuffix(list, comment), []string{strings.TrimSpace(comment)}
	}
	for _, item := range listItem.FindAllString(list, -1) {
		words := strings.Fields(item)
		if strings.ContainsAny(item, `<"(|`) { // a name or a pipe, whose words belong together
			words = []string{strings.TrimSpace(item)}
		}
		for _, word := range words {
			if !isAddress(word) {
				invalid = append(invalid, word)
			} else if !slices.Contains(valid, word) {
				valid = append(valid, word)
			}
		}
	}
	return valid, invalid
}

// isAddress reports whether text is an address or a local user. Sendmail's files, pipes and options are neither.
func isAddress(text string) bool {
	if !strings.Contains(text, "@") {
		text += "@host"
	}
	_, err := mail.ParseAddress(text)
	return err == nil && !strings.ContainsAny(text[:1], "/|-") && !strings.Contains(text, "$")
}

// mailWarnings returns what will not work in the mail settings of one file's table. Each has the first line that it affects.
func mailWarnings(smtpAddr string, t *table) (warnings manifest.Faults) {
	jobs := slices.Concat(t.scheduled, t.atStart)
	slices.SortFunc(jobs, func(a, b manifest.Job) int { return a.Line - b.Line })
	seen := map[string]bool{}
	for _, name := range []string{"MAILTO", "MAILFROM"} {
		previous := ""
		for _, job := range jobs {
			value, _ := t.lines[job.Spec.GetId()].mailVariable(name)
			if value == "" || value == previous {
				continue
			}
			previous = value
			for _, text := range mailProblems(smtpAddr, name, value) {
				if !seen[text] && len(warnings) < maxMailWarnings {
					seen[text], warnings = true, append(warnings, manifest.Fault{File: job.File, Line: job.Line, Text: text})
				}
			}
		}
	}
	return warnings
}

func mailProblems(smtpAddr, name, value string) (problems []string) {
	if smtpAddr == "" {
		problems = append(problems, name+" has no effect without --smtp-addr")
	}
	switch {
	case len(value) > maxMailBytes:
		return append(problems, fmt.Sprintf("%s is not used: it has more than %d bytes", name, maxMailBytes))
	case name == "MAILFROM" && !isAddress(value):
		return append(problems, fmt.Sprintf("MAILFROM is not used: %.100q is not one email address", value))
	case name == "MAILFROM":
		return problems
	}
	valid, invalid := addresses(value)
	for _, text := range invalid {
		problems = append(problems, fmt.Sprintf("MAILTO: %.100q is not an email address, and gets no email", text))
	}
	server, _, _ := net.SplitHostPort(smtpAddr)
	for _, text := range valid {
		if !strings.Contains(text, "@") && server != "" && server != "localhost" && !net.ParseIP(server).IsLoopback() {
			problems = append(problems, fmt.Sprintf("MAILTO: %.100q is a user of this host, whom %s may not know; add a domain", text, server))
		}
	}
	return problems
}
