package integration

import "strings"

const securityGuide = "../docs/security.md"

// savedContext starts a block that must take its server and tenant from the admin's context, not from the reader's environment.
const savedContext = "unset CARILLON_ADDR CARILLON_TENANT\nexport CARILLON_CONFIG=prod/admin/contexts.json\n"

// followSecurityGuide runs the guide's examples against the cluster in the directory prod.
func (r *reader) followSecurityGuide() {
	t := r.t
	shown := fences(t, securityGuide, "A secured cluster", 5)
	tokens, job, otherTenant, revoke, audit := shown[0].text, shown[1].text, shown[2].text, shown[3].text, shown[4].text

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
}

// isDenied runs a block and checks that it prints text and exits with the code for refused credentials.
func (r *reader) isDenied(block, text string) {
	r.t.Helper()
	cmd := r.shell(r.dir, block)
	if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 7 || !strings.Contains(string(out), text) {
		r.t.Errorf("%s\nexits with %d, want 7 and %q:\n%s", block, cmd.ProcessState.ExitCode(), text, out)
	}
}
