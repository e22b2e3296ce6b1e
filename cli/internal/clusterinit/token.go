package clusterinit

import (
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// adminToken returns the kit's admin token, or "" if it has been retired.
func (k *kit) adminToken() string { return strings.TrimSpace(string(k.files[tokenFile])) }

// ensureAdminToken creates an admin token if the kit's has been retired. A recovery must not depend on API tokens, which may have
// expired or been lost with the cluster.
func (k *kit) ensureAdminToken() error {
	if k.adminToken() != "" {
		return nil
	}
	k.files[tokenFile] = newSecret()
	return atomicfile.Write(k.path(tokenFile), k.files[tokenFile], 0o600)
}
