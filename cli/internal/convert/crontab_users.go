package convert

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	userName = regexp.MustCompile(`^[A-Za-z_][\w.-]{0,31}$`)
	// systemLegend matches the comment that names the columns of a system crontab.
	systemLegend = regexp.MustCompile(`(?mi)^#.*(dow|\*)[ \t]+user(-?name)?[ \t]+command`)
	// notACommand matches text that can follow a program but not a user: an option, a redirection, an operator or a comment.
	notACommand = regexp.MustCompile(`^([-+#|&;]|\d*[<>])`)
	// likeACommand matches text that is much more likely to begin a command than to be the arguments of one.
	likeACommand = regexp.MustCompile(`^(cd[ \t]|/\S*bin/)`)

	// usualAccounts are users that no program in a crontab is named after.
	usualAccounts = []string{"root", "www-data", "nobody", "daemon", "postgres", "apache", "ubuntu", "ec2-user"}
	// programAccounts are common programs that users are named after.
	programAccounts = []string{"node", "docker", "git", "mysql", "test"}
)

// role is what the first word after an entry's schedule seems to be.
type role int

const (
	// roleProgram cannot be a user.
	roleProgram role = iota
	// roleLikelyProgram is the name of a known program.
	roleLikelyProgram
	roleUnknown
	// roleLikelyUser is followed by what looks like a command, or is both a user and a program.
	roleLikelyUser
	roleUser
)

// lookUp reports whether a word is known as a user, and as a program.
func (o *Options) lookUp(word string) (isUser, isProgram bool) {
	if isUser = slices.Contains(usualAccounts, word); o.LookUp != nil && !isUser {
		isUser, isProgram = o.LookUp(word)
	}
	return isUser, isProgram || isCommonProgram(word)
}

// roleOf classifies the first word of what follows an entry's schedule.
func (o *Options) roleOf(text string) role {
	word, rest := cutWord(text)
	if slices.Contains(usualAccounts, word) && withoutMailOption(rest) != rest {
		return roleLikelyUser
	}
	if !userName.MatchString(word) || rest == "" || notACommand.MatchString(rest) {
		return roleProgram
	}
	isUser, isProgram := o.lookUp(word)
	second, _ := cutWord(rest)
	switch isBeforeCommand := likeACommand.MatchString(rest) || second == word; {
	case isUser && !isProgram:
		return roleUser
	case isUser, isBeforeCommand && (!isProgram || slices.Contains(programAccounts, word)):
		return roleLikelyUser
	case isProgram:
		return roleLikelyProgram
	}
	return roleUnknown
}

// crontabFormat decides whether the entries of a crontab name users. A wrong guess would run the wrong program, or run it as the wrong
// user, so it returns an error unless the file's path, its legend or its entries settle the question.
func (o *Options) crontabFormat(name, text string) (Format, error) {
	if isSystemPath(name) || systemLegend.MatchString(text) {
		return SystemCrontab, nil
	}
	if SpoolUser(name) != "" {
		return Crontab, nil
	}
	first := map[role]error{} // asks about the first entry with each role
	line, entries, withoutUser := 0, 0, 0
	for content := range strings.Lines(text) {
		line++
		if content = strings.TrimPrefix(strings.TrimSpace(content), "-"); !entryStart.MatchString(content) {
			continue
		}
		if entries++; entries > maxEntries {
			return Crontab, nil // reading it reports the limit
		}
		_, rest := cutSchedule(content)
		if rest == "" {
			continue
		}
		word, command := cutWord(rest)
		r := o.roleOf(rest)
		if first[r] == nil {
			first[r] = fmt.Errorf("line %d: %.64q may be a user or a program; use --format system-crontab if each entry names a user "+
				"before its command, and otherwise --format crontab", line, word)
		}
		if withoutUser == 0 && (r == roleProgram || r == roleLikelyProgram && !slices.Contains(programAccounts, word)) {
			// A user's command may begin with a redirection, as in "root >/var/log/app.log".
			if isUser, _ := o.lookUp(word); !isUser || command == "" {
				withoutUser = line
			}
		}
	}
	if first[roleUser] != nil && withoutUser > 0 {
		return "", fmt.Errorf("%w (line %d seems to name no user)", first[roleUser], withoutUser)
	}
	if first[roleUser] != nil {
		return SystemCrontab, nil
	}
	if first[roleLikelyUser] != nil || first[roleProgram] != nil {
		return Crontab, first[roleLikelyUser]
	}
	return Crontab, first[roleUnknown]
}

// isSystemPath reports whether cron itself would read a file as a system crontab.
func isSystemPath(path string) bool {
	dir := filepath.Base(filepath.Dir(path))
	return dir == "cron.d" || dir == "etc" && filepath.Base(path) == "crontab"
}

// SpoolUser returns the user whose crontab a path is, if it is in one of the directories where crontab(1) stores them.
func SpoolUser(path string) string {
	dirs := []string{"/var/spool/cron", "/var/spool/cron/crontabs", "/var/spool/cron/tabs", "/var/cron/tabs", "/etc/crontabs"}
	if slices.Contains(dirs, filepath.Dir(path)) {
		return filepath.Base(path)
	}
	return ""
}

// withoutMailOption removes cronie's -n from before a command. It limits email to failures, which Carillon always does.
func withoutMailOption(command string) string {
	if word, rest := cutWord(command); word == "-n" && rest != "" {
		return rest
	}
	return command
}

// cutUser splits what follows the schedule into the user, which only a system crontab has, and the command.
func (t *crontab) cutUser(line int, text string) (user, command string, err error) {
	first, rest := cutWord(text)
	switch {
	case text == "":
		return "", "", errors.New("it has no command; an entry has five time fields or a macro such as @daily, and then the command")
	case isTimeField(first):
		return "", "", errors.New("it has too many time fields; an entry has a macro, five fields, or seven with the second and the year")
	case t.result.Format == SystemCrontab && (!userName.MatchString(first) || rest == ""):
		return "", "", errors.New("it lacks the user before the command; for a crontab without users, use --format crontab")
	case t.result.Format == SystemCrontab:
		user, text = first, rest
	case t.Format == "" && t.roleOf(text) == roleUnknown:
		t.noteOnce(line, "%q is read as a program; if it is a user, use --format system-crontab", first)
	}
	if text = withoutMailOption(text); text[0] == '-' {
		return "", "", errors.New("the only option that may come before a command is -n; remove the others, and use flock in place of -s")
	}
	return user, text, nil
}
