package convert

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/taskname"
)

// defaultShell is the shell of cron and of the worker that runs the scripts.
const defaultShell = "/bin/sh"

// crontabQueue is the default queue of a crontab's jobs. Its workers run payloads as shell scripts, so it is not the queue that
// other jobs get by default.
const crontabQueue = "crontab"

// scriptWriter gives each entry of a crontab a payload that a worker can run with sh, and notes what the payloads lack or reveal.
type scriptWriter struct {
	*conversion
	env environment
}

func (w *scriptWriter) comment(line int) {
	w.noteOnce(line, "comments, including entries that are commented out, are not carried over")
}

func (w *scriptWriter) variable(line int, name, value string) {
	switch {
	case slices.Contains([]string{"MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING"}, name):
		if value != "" {
			w.note(line, "%s is not carried over: for email about failures, run carillon notify beside the worker, or use carillon cron", name)
		}
	case name == "SHELL":
		w.env.shell = value
	case name == "TZ":
		w.env.set(variable{name: name, value: value})
	case strings.ContainsAny(name, ".-"):
		w.note(line, "%.64s is not carried over: a shell cannot set a variable with that name", name)
	case isSecret(name, value):
		w.note(line, "%.64s looks like a secret and is not copied; set it in the worker's environment, or the commands below it fail", name)
		w.env.set(variable{name: name, isSecret: true})
	default:
		w.note(line, "%.64s is copied into the payloads below it, where everyone who may read the jobs can see it", name)
		w.env.set(variable{name: name, value: value})
	}
}

// entry gives each user and each source a queue, so that a worker can run under that account and on that host.
func (w *scriptWriter) entry(e *Entry) error {
	if e.IsDormant {
		return errNeverDue
	}
	e.Job.Id = w.unusedID(e.Line, "", e.derivedID(""))
	if e.Job.Schedule == nil {
		return errors.New("@reboot has no equivalent in a job file; have the machine's init system run the command, or use carillon cron")
	}
	queue := crontabQueue
	if e.User != "" {
		queue += "-" + e.User
	}
	if w.Source != "" {
		queue += "@" + w.Source
	}
	e.Job.Queue, e.Job.Payload, e.Job.ContentType = cmp.Or(w.Queue, queue), []byte(w.env.script(e.Command, e.Input)), taskname.ScriptType
	if e.User != "" {
		w.noteOnce(e.Line, "commands run as the worker's user; to keep the user %s, run the workers of the queue %s under that account",
			e.User, e.Job.Queue)
	}
	return nil
}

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
	utilities = []string{
		"echo", "printf", "date", "find", "curl", "wget", "rm", "cp", "mv", "cat", "touch", "tar", "rsync", "flock", "run-parts", "docker", "systemctl",
		"service", "certbot", "git", "make", "npm", "mysql", "mysqldump", "pg_dump", "psql", "logrotate", "logger", "ls", "mkdir", "chmod", "chown",
		"gzip", "grep", "kill", "pkill", "ssh", "scp", "exit", "if", "for", "while", "carillon",
	}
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
