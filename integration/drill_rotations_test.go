//go:build s3

package integration

import (
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestProceduresRotateKeysAndSecrets(t *testing.T) {
	p := startInstallation(t)
	p.stepWithoutFailures("replace an API token", p.replaceAPIToken)
	p.stepWithoutFailures("replace the admin token", p.replaceAdminToken)
	p.step("rotate the cluster secret", p.rotateClusterSecret)
	p.step("rotate the encryption key", p.rotateEncryptionKey)
	p.step("change the archive's key", p.changeArchiveKey)
	p.step("install a node from the changed kit", p.replaceMachine)
	p.end()
}

func (p *installation) replaceAPIToken() {
	shown := fences(p.t, securityGuide, "Replacing an API token", 2)
	p.operator.types(strings.Replace(shown[0].text, "--role producer --tenant acme --queue 'acme.*'", loadGrants, 1))
	p.awaitToken("new.token")
	p.operator.types("cp app.token old.token; mv new.token app.token")
	p.load.awaitMore()
	p.operator.types(shown[1].text)
	p.awaitRefusal("old.token")
}

func (p *installation) replaceAdminToken() {
	shown := fences(p.t, securityGuide, "Replacing the admin token", 2)
	p.operator.types("cp prod/admin/admin.token old.token\n" + shown[0].text)
	p.distribute("prod/admin/admin.token")
	for _, m := range p.machines {
		m.follows(shown[1].text)
	}
	p.awaitToken("prod/admin/admin.token")
	p.awaitRefusal("old.token")
}

// retireAdminToken leaves a copy of the token in retired.token.
func (p *installation) retireAdminToken() {
	shown := fences(p.t, securityGuide, "Retiring the admin token", 3)
	p.operator.types("cp prod/admin/admin.token retired.token\n" + shown[0].text)
	for _, m := range p.machines {
		m.follows(shown[1].text)
	}
	p.operator.types(shown[2].text)
	p.awaitRefusal("retired.token")
	p.operator.outputs("carillon auth whoami", "token:ada")
}

func (p *installation) rotateClusterSecret() {
	shown := fences(p.t, securityGuide, "The cluster secret", 5)
	p.operator.types(shown[0].text)
	secret := readDoc(p.t, p.path("new-secret"))
	p.distribute("new-secret")
	p.operator.types(shown[1].text)
	for _, round := range shown[2:] {
		for _, m := range p.machines {
			m.follows(round.text)
			m.restart()
		}
		p.load.awaitMore()
	}
	for _, m := range p.machines {
		if m.file("cluster-secret") != secret || strings.Contains(m.file("carillon.yaml"), "additional-cluster-secret") {
			p.t.Errorf("%s still accepts the old secret:\n%s", m.name, m.file("carillon.yaml"))
		}
	}
}

func (p *installation) rotateEncryptionKey() {
	shown := fences(p.t, securityGuide, "The encryption key", 4)
	p.operator.types(shown[0].text)
	key := readDoc(p.t, p.path("new.key"))
	p.distribute("new.key")
	p.operator.types(shown[1].text)
	for _, m := range p.machines {
		m.follows(shown[2].text)
		if m.shell(m.dir, shown[3].text).Run() == nil {
			p.t.Fatalf("%s lost its old key before the restart", m.name)
		}
		m.restart()
		m.outputs(shown[3].text, "current")
		if m.file("data.key") != key {
			p.t.Errorf("%s still has its old key", m.name)
		}
	}
	p.machines[0].restart() // with only the new key
}

func (p *installation) changeArchiveKey() {
	newKey, _ := writeAgeKey(p.t)
	file := p.path("prod/recovery-kit/archive.key")
	p.operator.writes(file, readDoc(p.t, newKey)+"\n"+readDoc(p.t, file))
	p.initWith("")
	p.rollOutChange()
	p.nodes[0].awaitStatus("the status reports the change of key", func(c *carillonv1.GetClusterResponse) bool {
		return c.GetArchive().GetKeyChange() != ""
	})
}
