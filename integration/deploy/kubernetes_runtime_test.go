//go:build deploy && kubernetes && linux

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// mostPods is the number of nodes that have an address and a DNS name.
const mostPods = 5

// podIP returns a node's own address. The pods of Jobs listen on nothing, and share one.
func podIP(name string) string {
	ordinal, err := strconv.Atoi(strings.TrimPrefix(name, "carillon-"))
	if err != nil {
		ordinal = mostPods
	}
	return fmt.Sprint(subnet, 10+ordinal)
}

// connectPods creates a network namespace for each address of podIP, and names it after the address.
func connectPods(t *testing.T) {
	for i := range mostPods + 1 {
		addr := podIP(fmt.Sprint("carillon-", i))
		check(t, ip("netns add "+addr, fmt.Sprintf("link add name pod%d up master pods type veth peer name eth0 netns %s", i, addr),
			"-n "+addr+" address add "+addr+"/24 dev eth0", "-n "+addr+" link set eth0 up", "-n "+addr+" link set lo up"))
	}
}

type podVolume struct {
	Name      string
	ConfigMap struct{ Name string }
	Secret    struct {
		SecretName  string
		DefaultMode os.FileMode
		Items       []struct{ Key, Path string }
	}
	PersistentVolumeClaim struct{ ClaimName string }
}

// podRuntime runs a container with its own root directory, network and user, so the chart's paths and names are used unchanged.
type podRuntime struct {
	api            namespaceAPI
	dir, namespace string
	// images maps an image's name to its binary.
	images map[string]string
}

// start appends the container's output to POD.log, and kills it when ctx ends.
func (r *podRuntime) start(ctx context.Context, p pod, c podContainer) (*exec.Cmd, error) {
	root := must(os.MkdirTemp(r.dir, "root"))
	hosts := fmt.Sprintf("%s carillon.%s.svc\n", serviceIP, r.namespace)
	for i := range mostPods {
		name := fmt.Sprint("carillon-", i)
		hosts += fmt.Sprintf("%s %s.carillon-nodes.%s.svc.cluster.local\n", podIP(name), name, r.namespace)
	}
	err := errors.Join(os.Chmod(root, 0o755), os.Mkdir(root+"/etc", 0o755), os.WriteFile(root+"/etc/hosts", []byte(hosts), 0o644),
		os.WriteFile(root+"/carillon", nil, 0o755), syscall.Mount(r.images[c.Image], root+"/carillon", "", syscall.MS_BIND, ""),
		os.Mkdir(root+"/proc", 0o755), syscall.Mount("proc", root+"/proc", "proc", 0, ""))
	user := p.Spec.SecurityContext
	for _, m := range c.VolumeMounts {
		i := slices.IndexFunc(p.Spec.Volumes, func(v podVolume) bool { return v.Name == m.Name })
		err = errors.Join(err, os.MkdirAll(root+m.MountPath, 0o755), r.mount(p.Spec.Volumes[i], root+m.MountPath, user.FSGroup))
	}
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "nsenter", "--net=/run/netns/"+podIP(p.Metadata.Name), "--root="+root, "--wd="+root,
		fmt.Sprint("--setuid=", user.RunAsUser), fmt.Sprint("--setgid=", user.FSGroup), "/carillon")
	var references []string
	for _, variable := range c.Env {
		if variable.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			variable.Value = p.Metadata.Name
		}
		cmd.Env, references = append(cmd.Env, variable.Name+"="+variable.Value), append(references, "$("+variable.Name+")", variable.Value)
	}
	for _, arg := range c.Args {
		cmd.Args = append(cmd.Args, strings.NewReplacer(references...).Replace(arg))
	}
	log := must(os.OpenFile(filepath.Join(r.dir, p.Metadata.Name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	return cmd, cmd.Start()
}

func (r *podRuntime) mount(v podVolume, dir string, group int) (err error) {
	write := func(name string, content []byte) {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, content, cmp.Or(v.Secret.DefaultMode, 0o644)), os.Chown(path, 0, group))
	}
	switch {
	case v.ConfigMap.Name != "":
		var config struct{ Data map[string]string }
		err = r.api(http.MethodGet, "configmaps/"+v.ConfigMap.Name, nil, &config)
		for name, content := range config.Data {
			write(name, []byte(content))
		}
		return err
	case v.Secret.SecretName != "":
		var secret struct{ Data map[string][]byte }
		err = r.api(http.MethodGet, "secrets/"+v.Secret.SecretName, nil, &secret)
		for _, item := range v.Secret.Items {
			write(item.Path, secret.Data[item.Key])
		}
		if len(v.Secret.Items) == 0 {
			for name, content := range secret.Data {
				write(name, content)
			}
		}
		return err
	case v.PersistentVolumeClaim.ClaimName != "":
		var claim struct{ Metadata struct{ UID string } }
		if err := r.api(http.MethodGet, "persistentvolumeclaims/"+v.PersistentVolumeClaim.ClaimName, nil, &claim); err != nil {
			return err
		}
		disk := filepath.Join(r.dir, claim.Metadata.UID)
		err = errors.Join(os.MkdirAll(disk, 0o755), syscall.Mount(disk, dir, "", syscall.MS_BIND, ""))
	}
	return errors.Join(err, os.Chown(dir, 0, group), os.Chmod(dir, 0o775))
}
