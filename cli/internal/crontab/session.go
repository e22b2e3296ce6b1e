package crontab

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/command"
	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

// The values of SHELL and PATH unless the crontab sets them.
const (
	defaultShell = "/bin/sh"
	defaultPath  = "/usr/bin:/bin"
)

// account is a user under which commands run.
type account struct {
	name, home string
	// ids is nil for this process's own user.
	ids *command.User
}

// lookUpAccount returns the named user, or this process's user for "". It fails if the process cannot become that user.
func lookUpAccount(name string) (*account, error) {
	self := strconv.Itoa(os.Geteuid())
	if name == "" {
		u, err := user.LookupId(self)
		if err != nil { // a container can run with an id that has no name
			return &account{name: self, home: cmp.Or(os.Getenv("HOME"), "/")}, nil
		}
		return &account{name: u.Username, home: u.HomeDir}, nil
	}
	u, err := user.Lookup(name)
	switch {
	case errors.As(err, new(user.UnknownUserError)):
		return nil, fmt.Errorf("the user %q does not exist on this host", name)
	case err != nil:
		return nil, fmt.Errorf("look up the user %q: %w", name, err)
	case u.Uid == self:
		return &account{name: name, home: u.HomeDir}, nil
	case self != "0":
		return nil, fmt.Errorf("only root can run commands as the user %q; start carillon as root or as that user", name)
	}
	ids, err := numericIDs(u)
	if err != nil {
		return nil, fmt.Errorf("look up the groups of the user %q: %w", name, err)
	}
	return &account{name: name, home: u.HomeDir, ids: ids}, nil
}

func numericIDs(u *user.User) (*command.User, error) {
	groups, err := u.GroupIds()
	if err != nil {
		return nil, err
	}
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, err
		}
		ids = append(ids, uint32(id))
	}
	return &command.User{UID: ids[0], GID: ids[1], Groups: ids[2:]}, nil
}

// lookUpWord implements convert.Options.LookUp for this host.
func lookUpWord(word string) (isUser, isProgram bool) {
	_, noUser := user.Lookup(word)
	_, noProgram := exec.LookPath(word)
	return noUser == nil, noProgram == nil
}

// baseEnvironment returns what commands inherit from this process: only its time zone, or with keep all but Carillon's own
// variables, which may hold credentials.
func baseEnvironment(keep bool) []string {
	return append([]string{"PATH=" + defaultPath}, slices.DeleteFunc(os.Environ(), func(v string) bool {
		return !strings.HasPrefix(v, "TZ=") && (!keep || strings.HasPrefix(v, "CARILLON_"))
	})...)
}

// systemEnvironment is the file from which PAM adds variables to the commands of Debian's cron.
const systemEnvironment = "/etc/environment"

var assignment = regexp.MustCompile(`(?m)^[^#\n]+=`)

func setsVariables(path string) bool {
	content, _ := os.ReadFile(path) // many systems have none
	return assignment.Match(content)
}

// session returns the environment, directory and user that cron would give an entry. A crontab can set anything but LOGNAME.
func (a *account) session(base []string, e *convert.Entry) *command.Session {
	dir := a.home
	if info, err := os.Stat(dir); err != nil || !info.IsDir() { // system users often have no home
		dir = "/"
	}
	return &command.Session{
		Env: slices.Concat(base, []string{"SHELL=" + defaultShell, "HOME=" + a.home, "USER=" + a.name}, e.Variables, []string{"LOGNAME=" + a.name}),
		Dir: cmp.Or(e.Variable("HOME"), dir), User: a.ids,
	}
}
