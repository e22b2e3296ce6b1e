package clusterinit

import (
	"cmp"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// readme returns the kit's instructions, with the cluster's own names in the commands.
func readme(l layout) []byte {
	first, source, note := l.Nodes[0].Name, []string{"--from", l.Archive.To, "--at", "latest"}, ""
	for _, option := range l.Archive.s3Options() {
		source = append(source, "--"+option[0]+"="+option[1])
	}
	switch {
	case l.Archive.To == "":
		source, note = []string{"--from", "BACKUP"}, "\n**This cluster has no continuous backup.** You need a full backup, and its key in place of archive.key."
	case l.Archive.isS3():
		note = "\nYou also need credentials for the bucket, which are not in this kit."
	}
	files, asUser, start := first, "", "carillon serve --config "+first+"/"+configFile
	if l.Data == unitDataDir {
		files, asUser, start = unitConfigDir, "sudo -E -u carillon ", "sudo systemctl enable --now carillon"
		note += "\nInstall a node's files with `sudo install -o carillon -m 600 NODE/* " + unitConfigDir + "`, and let that user read archive.key."
	}
	return fmt.Appendf(nil, `# Carillon recovery kit

Keep this directory offline, in two places. It gives full access to the cluster and its archive.

## If every disk is lost
Make sure that no old node can start again, or jobs will fire in both clusters.%[1]s

1. In a directory that holds only recovery-kit, write the other files again. For each changed address, add --node NAME=HOST:PORT or
   --standby NAME=HOST:PORT. Copy each node's directory to its machine, but start none yet.

       carillon cluster init --dir . --new-cluster-secret

2. Copy archive.key to the machine of %[2]s, restore there, and delete that copy.

       %[3]scarillon backup restore %[4]s --encryption-key-file archive.key --data %[5]s --data-encryption-key-file %[6]s/data.key

3. Start %[2]s, and likewise the other nodes, whose data directories must be empty.

       %[7]s

4. Review the work that fell due, and release the cluster. Some of it may run twice; --as dead-letters holds it for review instead.

       export CARILLON_CONFIG="$PWD/admin/contexts.json"
       carillon backup status
       carillon backup release --as run --yes
       carillon cluster verify

5. Repeat recent revocations of tokens. Replace the offline copies of this kit, which has a new cluster secret.

## If the cluster is still running
To get lost files back, run step 1 without --new-cluster-secret. Give it --renew-certificates instead to renew the certificates, or
--replace-authority trust if this kit has leaked. It prints what to do next.
`, note, first, asUser, output.ShellWords(source...), output.ShellWords(cmp.Or(l.Data, first+"/data")), files, start)
}
