//go:build deploy && linux

package deploy

import (
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// imageUser returns the user that the Dockerfile's image runs as.
func imageUser(t *testing.T) int {
	match := regexp.MustCompile(`(?m)^USER (\d+):`).FindSubmatch(must(os.ReadFile(repository + "/deploy/Dockerfile")))
	if match == nil || string(match[1]) == "0" {
		t.Fatal("the image needs a numeric user other than root")
	}
	return must(strconv.Atoi(string(match[1])))
}

func TestTheBuildContextHasEveryPackageOfTheBinary(t *testing.T) {
	t.Parallel()
	included := strings.Split(string(must(os.ReadFile(repository+"/deploy/Dockerfile.dockerignore"))), "\n")
	for _, path := range strings.Fields(output(t, exec.Command("go", "list", "-deps", repository))) {
		own, isOwn := strings.CutPrefix(path, "github.com/carillon-scheduler/carillon/")
		if top, _, _ := strings.Cut(own, "/"); isOwn && !slices.Contains(included, "!"+top) {
			t.Errorf("deploy/Dockerfile.dockerignore leaves out %s", own)
		}
	}
}

type composeService struct {
	Command, Tmpfs, Volumes []string
	Environment             map[string]string
	Healthcheck             struct{ Test []string }
}

// container returns what Compose would run, with ./secrets filled as docs/operations/deploying.md says.
func (s composeService) container(e *engine, name string) container {
	c := container{name: name, host: name, args: s.Command, user: imageUser(e.t), volumes: s.Tmpfs, files: map[string]file{}}
	for variable, value := range s.Environment {
		c.env = append(c.env, variable+"="+value)
	}
	for _, volume := range s.Volumes {
		parts := strings.Split(volume, ":")
		switch source, target := parts[0], parts[1]; {
		case source == "./secrets":
			for _, name := range []string{"cluster-secret", "admin.token", "ca.pem", "server.pem", "server-key.pem"} {
				c.files[target+"/"+name] = file{content: e.secrets[name], mode: 0o400, owner: c.user}
			}
		case strings.HasPrefix(source, "./"):
			c.files[target] = file{content: must(os.ReadFile(repository + "/deploy/compose/" + source)), mode: 0o644}
		default:
			c.volumes = append(c.volumes, target)
		}
	}
	return c
}

func TestTheComposeFileStartsACluster(t *testing.T) {
	t.Parallel()
	var compose struct{ Services map[string]composeService }
	check(t, yaml.Unmarshal(must(os.ReadFile(repository+"/deploy/compose/compose.yaml")), &compose))
	names := slices.Sorted(maps.Keys(compose.Services))
	if len(names) != 3 {
		t.Fatalf("the services are %q, want three", names)
	}
	e := newEngine(t, names...)
	var containers []container
	for _, name := range names {
		c := compose.Services[name].container(e, name)
		containers = append(containers, c)
		e.create(c)
	}
	for _, c := range containers {
		e.start(c)
	}
	for _, c := range containers {
		e.await(c, "/readyz", http.StatusOK)
	}
	for _, c := range containers {
		output(t, e.command(c, compose.Services[c.name].Healthcheck.Test[2:])) // after CMD and the program's name
	}
	e.checkCluster(containers)
}
