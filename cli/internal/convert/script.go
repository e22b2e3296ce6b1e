package convert

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// ScriptType is the content type of a payload that is a shell script.
const ScriptType = "text/x-shellscript"

// defaultShell is the shell of cron and of the worker that runs the scripts.
const defaultShell = "/bin/sh"

// environment is what a crontab's variables pass to its commands.
type environment struct {
	shell     string
	variables []variable
	// index maps a name to its position in variables.
	index map[string]int
}

type variable struct {
	name, value string
	// isSecret means that the value was not copied, and the worker must provide it.
	isSecret bool
}

func (e *environment) set(v variable) {
	if i, ok := e.index[v.name]; ok {
		e.variables[i] = v
		return
	}
	if e.index == nil {
		e.index = map[string]int{}
	}
	e.index[v.name] = len(e.variables)
	e.variables = append(e.variables, v)
}

// script returns a script that runs a command as cron would, when sh reads it from standard input.
func (e *environment) script(command, input string) string {
	var b strings.Builder
	for _, v := range e.variables {
		if v.isSecret {
			b.WriteString(`: "${` + v.name + `?must be set in the environment of the worker}"` + "\n")
		} else {
			b.WriteString("export " + v.name + "=" + shellQuote(v.value) + "\n")
		}
	}
	if _, ok := e.index["HOME"]; ok { // cron runs a command in that directory
		b.WriteString(`cd "$HOME" || exit` + "\n")
	}
	if input != "" {
		b.WriteString("printf %s " + shellQuote(input) + " | ")
	}
	if shell := cmp.Or(e.shell, defaultShell); shell != defaultShell || input != "" {
		command = shellQuote(shell) + " -c " + shellQuote(command)
	}
	return b.String() + command
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// cutInput applies cron's rules for percent signs. The first % ends the command. What follows is its standard input, in which
// every further % is a line break. \% is a percent sign.
func cutInput(text string) (command, input string, found bool) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			if i++; text[i] != '%' {
				b.WriteByte(c)
			}
			b.WriteByte(text[i])
		case c != '%':
			b.WriteByte(c)
		case found:
			b.WriteByte('\n')
		default:
			command, found = b.String(), true
			b.Reset()
		}
	}
	if !found {
		return b.String(), "", false
	}
	if input = b.String(); input != "" && !strings.HasSuffix(input, "\n") {
		input += "\n"
	}
	return command, input, true
}

var (
	// preludes are commands that prepare for the next one. launchers run their argument.
	preludes  = []string{"cd", "test", "[", "sleep", ".", "source", "export", "command", "umask"}
	launchers = []string{
		"sh", "bash", "env", "exec", "nice", "ionice", "nohup", "sudo", "timeout", "chronic", "php", "python", "python3", "perl", "ruby", "node",
	}
	utilities = []string{"echo", "date", "find", "curl", "wget", "rm", "cp", "mv", "cat", "touch", "tar", "rsync", "flock", "run-parts", "docker", "systemctl"}
)

func isCommonProgram(word string) bool {
	return slices.Contains(preludes, word) || slices.Contains(launchers, word) || slices.Contains(utilities, word)
}

// programOf guesses the name of the program that does a command's work, for use in an id.
func programOf(command string) string {
	inPrelude := false
	for word := range strings.FieldsSeq(command) {
		name := path.Base(strings.Trim(word, `"'({;`))
		switch {
		case word == "&&" || word == "||":
			inPrelude = false
		case inPrelude || slices.Contains(preludes, name):
			inPrelude = !strings.HasSuffix(word, ";")
		case strings.Contains(word, "=") || strings.ContainsAny(word[:1], "-0123456789") || slices.Contains(launchers, name):
		default:
			return strings.TrimSuffix(name, path.Ext(name))
		}
	}
	return ""
}
