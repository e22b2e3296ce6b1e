package clusterinit

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// marker ends the generated part of a configuration. The checksum of that part follows it, and reveals edits.
const marker = "# Add this node's own settings below. 'carillon cluster init' maintains those above: "

// draftSuffix ends the name of a configuration that has not replaced the one in use.
const draftSuffix = ".new"

// documentBoundary matches the lines that would start a second YAML document in the middle of a configuration.
var documentBoundary = regexp.MustCompile(`(?m)^(---|\.\.\.|%YAML .*)[ \t\r]*(#.*)?$`)

// configOf returns the generated part of a node's configuration.
func configOf(m member, l layout, k *kit) string {
	var b strings.Builder
	for _, setting := range generatedSettings(m, l, k) {
		fmt.Fprintf(&b, "%s: %q\n", setting[0], setting[1])
	}
	return b.String() + "\n" + documentBoundary.ReplaceAllString(string(k.files[settingsFile]), "") + "\n"
}

// generatedSettings returns the keys and values that a node gets from the layout, except those that the kit's settings replace.
func generatedSettings(m member, l layout, k *kit) (settings [][2]string) {
	set := func(key, value string) {
		if value != "" && !slices.ContainsFunc(k.settings, func(e input.ConfigEntry) bool { return e.Key == key }) {
			settings = append(settings, [2]string{key, value})
		}
	}
	set("name", m.Name)
	set("listen", m.listen())
	set("advertise", m.Address) // for the links in notifications
	set("data", cmp.Or(l.Data, input.ConfigDir+"data"))
	set("peers", l.peers())
	set("locality", l.localityOf(m))
	set("home-region", l.Region)
	set("standby-region", l.StandbyRegion)
	set("allowed-host", strings.Join(l.Hosts, ","))
	set("cluster-secret-file", input.ConfigDir+secretFile)
	if k.trust.files()[additionalSecretFile] != nil {
		set("additional-cluster-secret-file", input.ConfigDir+additionalSecretFile)
	}
	set("tls-cert", input.ConfigDir+certFile)
	set("tls-key", input.ConfigDir+certKeyFile)
	set("admin-token-file", input.ConfigDir+tokenFile)
	set("encryption-key-file", input.ConfigDir+dataKeyFile)
	if l.Archive.To != "" {
		set("archive-to", l.Archive.To)
		set("archive-recipient", k.recipient)
	}
	for _, option := range l.Archive.s3Options() {
		set("archive-"+option[0], option[1])
	}
	return settings
}

// s3Options returns the names and values of the S3 flags that are set.
func (a archiveTarget) s3Options() [][2]string {
	options := [][2]string{{"s3-endpoint", a.Endpoint}, {"s3-region", a.Region}, {"s3-profile", a.Profile}}
	if a.UseRole {
		options = append(options, [2]string{"s3-use-role", "true"})
	}
	return slices.DeleteFunc(options, func(option [2]string) bool { return option[1] == "" })
}

// checksum ignores white space, which editors change.
func checksum(text string) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(strings.Join(strings.Fields(text), " "))))
}

// configText is the content of a node's configuration file.
type configText struct {
	// generated is above the marker, sum is the checksum in it, and own is below it.
	generated, sum, own string
}

func parseConfig(text []byte) configText {
	generated, rest, _ := strings.Cut(string(text), marker)
	sum, own, _ := strings.Cut(rest, "\n")
	return configText{generated: generated, sum: strings.TrimSpace(sum), own: own}
}

func (c configText) isEdited() bool { return c != configText{} && c.sum != checksum(c.generated) }

func (c configText) text() []byte { return []byte(c.generated + marker + c.sum + "\n" + c.own) }

// writeDraft writes a configuration that is not in use yet, and checks that its two parts fit together.
func writeDraft(path string, c configText) error {
	if err := atomicfile.Write(path, c.text(), 0o600); err != nil {
		return err
	}
	if _, err := input.ReadConfig(path); err != nil {
		return fmt.Errorf("%w; correct the kit's %s or the node's own settings, and run the command again", err, settingsFile)
	}
	return nil
}

// updateConfig replaces the generated part of the file at path. If that part was edited, it leaves the result beside the file instead.
// It returns the path that it wrote, or "".
func updateConfig(path, generated string) (written string, err error) {
	text, err := usertext.ReadFile(path, maxFileBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	old := parseConfig(text)
	if old.generated == generated || old.isEdited() && old.sum == checksum(generated) {
		return "", nil
	}
	draft := path + draftSuffix
	if err := writeDraft(draft, configText{generated: generated, sum: checksum(generated), own: old.own}); err != nil {
		return "", err
	}
	if old.isEdited() {
		return draft, nil
	}
	return path, atomicfile.Rename(draft, path)
}
