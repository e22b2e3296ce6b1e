package integration

import (
	"net"
	"strings"
	"testing"
)

const securityGuide = "../docs/security.md"

// savedContext starts a block that must take its server and tenant from the current context, not from the reader's environment.
const savedContext = "unset CARILLON_ADDR CARILLON_TENANT\n"

func TestTheSecurityGuideSecuresACluster(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, securityGuide, "A secured cluster", 11)
	secrets, serve, saveContext, status := shown[0].text, shown[1:4], shown[4].text, shown[5].text
	tokens, job, otherTenant, revoke, audit := shown[6].text, shown[7].text, shown[8].text, shown[9].text, shown[10].text

	// The nodes listen on all interfaces, so that they need the same flags as on the guide's addresses.
	var addrs []string
	for _, host := range []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"} {
		addr := freeAddr(t)
		_, port, _ := net.SplitHostPort(addr)
		r.ports = append(r.ports, "--listen "+host+":7070", "--listen 0.0.0.0:"+port, host+":7070", addr, host, "127.0.0.1")
		addrs = append(addrs, addr)
	}
	r.types(secrets)
	var nodes []*programWorker
	for _, node := range serve {
		nodes = append(nodes, r.leaves(r.dir, node.text))
	}
	for i, addr := range addrs {
		if r.addr = addr; r.waitReady() != nil {
			t.Fatalf("n%d is not ready\n%s", i+1, nodes[i].log)
		}
	}
	if out := r.types(savedContext + saveContext); !strings.Contains(out, addrs[0]) {
		t.Fatalf("the context does not name the cluster:\n%s", out)
	}
	r.outputs(savedContext+status, "admin-token", "enforce", "n1", "n2", "n3")
	r.isDenied("CARILLON_CONFIG=none.json ./carillon jobs list --tls-ca certs/ca.pem", "requires a bearer token")

	r.types(savedContext + tokens)
	worker := r.leaves(r.dir, savedContext+job)
	worker.prints("received: hello Ada")
	worker.ctrlC()

	r.isDenied(savedContext+otherTenant, "globex")
	r.isDenied(savedContext+revoke, "revoked token acme-app")
	r.outputs(savedContext+audit, "CreateToken", "token/acme-workers", "RevokeToken")
	await(t, "the audit log shows the denial", func() bool {
		return strings.Contains(r.types(savedContext+audit), "token:acme-app")
	})

	for section, blocks := range map[string]int{"Identities": 4, "Roles and grants": 1, "Audit log": 1} {
		for _, example := range fences(t, securityGuide, section, blocks) {
			if !strings.HasPrefix(example.text, "oidc-issuer:") { // a configuration file that works only in a pod
				r.types(savedContext + example.text)
			}
		}
	}
	for _, node := range nodes {
		node.ctrlC()
	}
	r.outputs("./carillon encryption status --data data-n1 --encryption-key-file data.key", "current")
}

// isDenied runs a block and checks that it prints text and exits with the code for refused credentials.
func (r *reader) isDenied(block, text string) {
	r.t.Helper()
	cmd := r.shell(r.dir, block)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 7 || !strings.Contains(string(out), text) {
		r.t.Errorf("%s\nexits with %d, want 7 and %q:\n%s", block, cmd.ProcessState.ExitCode(), text, out)
	}
}
