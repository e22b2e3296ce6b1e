package convert

import "regexp"

var (
	secretName = regexp.MustCompile(`(?i)pass|pwd|secret|token|credential|private|auth|webhook|dsn|key($|_)`)
	// secretText matches a password in a URL, a private key, an authorization header, and an option or assignment that is named
	// like a secret and has a literal value.
	secretText = regexp.MustCompile(`(?i)://[^/\s:@]*:[^/\s@$]+@|PRIVATE KEY|(bearer|basic) +[\w.+/=-]{8,}|` +
		`(passw(or)?d|pwd|secret|token|api[_-]?key)\w*["']?[=:] *["']?[^\s$"']|--(password|token|secret)["', ]+[^\s$"'-]|mysql\w* .*\s-p[^\s$"]`)
)

// isSecret guesses whether a variable holds a secret. A payload is visible to everyone who may read its job, so such variables
// are not copied.
func isSecret(name, value string) bool {
	return value != "" && secretName.MatchString(name) || secretText.MatchString(value)
}

// noteSecretIn notes if a command or payload, which is copied as it is, seems to contain a secret.
func (c *conversion) noteSecretIn(line int, text string) {
	if secretText.MatchString(text) {
		c.note(line, "the payload seems to contain a secret, which everyone who may read the job can see; move it to the worker's environment")
	}
}
