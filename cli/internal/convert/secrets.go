package convert

import (
	"regexp"
	"strings"
)

var (
	secretName = regexp.MustCompile(`(?i)pass|pwd|secret|token|credential|private|auth|webhook|dsn|key($|_)`)
	// innocentWord matches words that merely contain a part of secretName.
	innocentWord = regexp.MustCompile(`(?i)author(s|ity)?($|_)|bypass|compass|passenger|passive|passthr|tokenizer|[dm]onkey|turkey|^(old)?pwd$`)
	// describingName matches the end of a name whose value says where a secret is or how it is used, such as AUTH_DIR and TOKEN_TTL.
	describingName = regexp.MustCompile(`(?i)(dir|directory|folder|file|_home|_sock|_socket|_user|_username|_host|_port|_ip|_name|_ttl|_timeout|` +
		`_lifetime|_length|_mode|_method|_type|_backend|_provider|_enabled|_disabled)$`)
	// loginPage matches the part of a name that stands for the address of a service that checks secrets.
	loginPage = regexp.MustCompile(`(?i)(auth|token)\w*_(url|uri|endpoint|server)$`)
	// secretAddress matches the name of an address that is itself a secret.
	secretAddress = regexp.MustCompile(`(?i)hook|secret|private|dsn`)
	// plainURL matches an address with no room for a secret: it has no user or query, and its path has only words such as oauth2 and v1.0.
	plainURL = regexp.MustCompile(`^\w+://[\w.:-]+(/[a-z._-]{0,20}(\d(\.\d)?)?)*$`)
	// plainValue matches a switch, or a path below a usual directory. Not any path, because a key in base64 can begin with a slash.
	plainValue = regexp.MustCompile(`^((?i:true|false)$|(/(etc|home|root|run|srv|var|opt|usr|tmp|mnt|app|data|secrets)|~|\.\.?|\$HOME)/)`)
	// secretText matches a password in a URL, a private key, an authorization header, and an option or assignment that is named
	// like a secret and has a literal value.
	secretText = regexp.MustCompile(`(?i)://[^/\s:@]*:[^/\s@$]+@|PRIVATE KEY|(bearer|basic) +[\w.+/=-]{8,}|` +
		`(passw(or)?d|pwd|secret|token|api[_-]?key)\w*["']?[=:] *["']?[^\s$"']|--(password|token|secret)["', ]+[^\s$"'-]|mysql\w* .*\s-p[^\s$"]`)
)

// isSecret guesses whether a variable holds a secret. A payload is visible to everyone who may read its job, so such variables
// are not copied.
func isSecret(name, value string) bool {
	switch {
	case secretText.MatchString(value):
		return true
	case value == "" || plainValue.MatchString(value):
		return false
	case !strings.Contains(value, "://"):
		if describingName.MatchString(name) {
			return false
		}
	case plainURL.MatchString(value) && !secretAddress.MatchString(name) && (describingName.MatchString(name) || loginPage.MatchString(name)):
		return false
	}
	return secretName.MatchString(innocentWord.ReplaceAllString(name, "_"))
}

// noteSecretIn notes if a command or payload, which is copied as it is, seems to contain a secret.
func (c *conversion) noteSecretIn(line int, text string) {
	if secretText.MatchString(text) {
		c.note(line, "the payload seems to contain a secret, which everyone who may read the job can see; move it to the worker's environment")
	}
}
