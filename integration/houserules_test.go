package integration

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/carillon-scheduler/carillon"

// arrows says what each package may import: of this module, and of the third parties that belong to one owner. Whoever
// adds an arrow here changes the architecture and says so in docs/internals/architecture.md.
var arrows = map[string][]string{
	"":                                    {"cli"},
	"cli":                                 {"internal/httpserver", "cli/internal/input", "cli/manifest", "client", "command", "relay", "node", "bench", "proto/carillon/v1", "proto/carillon/v1/carillonv1connect", "internal/certs", "internal/usertext", "cli/internal/convert", "cron", "internal/userinput", "cli/internal/archive", "internal/backup", "cli/internal/otlp", "cli/internal/configfile", "cli/internal/memory"},
	"cli/internal/configfile":             {"internal/usertext"},
	"cli/internal/memory":                 {},
	"cli/internal/yamlwidth":              {},
	"cli/internal/input":                  {},
	"cli/manifest":                        {"cli/internal/input", "cli/internal/yamlwidth", "proto/carillon/v1", "proto/codec", "cli/internal/convert", "internal/userinput", "internal/usertext"},
	"client":                              {"proto/carillon/v1", "proto/carillon/v1/carillonv1connect", "proto/codec", "internal/usertext", "internal/warning", "internal/staleness"},
	"client/clienttest":                   {"client", "node", "proto/carillon/v1"},
	"client/clienttest/fake":              {"client", "cron", "proto/carillon/v1", "proto/carillon/v1/carillonv1connect"},
	"command":                             {"client", "proto/carillon/v1"},
	"relay":                               {"client"},
	"bench":                               {"client", "proto/carillon/v1", "proto/carillon/v1/carillonv1connect", "proto/codec", "internal/certs", "internal/freeport"},
	"node":                                {"fsm", "internal/tuning", "internal/httpserver", "internal/lineage", "node/clock", "node/control", "node/dispatch", "node/expand", "node/internal/admin", "node/internal/admission", "node/internal/alarm", "node/internal/cluster", "node/internal/datadir", "node/internal/diskspace", "node/internal/gateway", "node/internal/hosted", "node/internal/loop", "node/internal/maintenance", "node/internal/membership", "node/internal/observe", "node/internal/timecontrol", "node/internal/web", "node/replica", "node/route", "proto/carillon/cluster/v1", "proto/carillon/storage/v1", "rpc", "store", "internal/access", "node/internal/audit", "node/internal/identity", "node/internal/ratelimit", "node/peer", "internal/roster", "internal/eventlog", "node/internal/consumers", "node/internal/export", "node/internal/quarantine", "node/internal/repair", "internal/backup", "node/internal/backupcheck", "node/internal/restore", "internal/console", "internal/spans", "internal/throughput"},
	"node/internal/admin":                 {"fsm", "node/control", "node/dispatch", "node/expand", "node/internal/alarm", "node/internal/cluster", "node/internal/datadir", "node/internal/gateway", "node/internal/hosted", "node/internal/loop", "node/peer", "node/replica", "node/route", "proto/carillon/cluster/v1", "proto/carillon/storage/v1", "rpc", "store", "internal/access", "node/internal/audit", "internal/roster", "internal/throughput"},
	"node/internal/admission":             {"fsm", "node/dispatch", "node/internal/cluster", "node/internal/hosted", "node/internal/loop", "node/peer", "proto/carillon/cluster/v1", "proto/carillon/storage/v1", "rpc", "store"},
	"node/internal/alarm":                 {"rpc"},
	"node/internal/cluster":               {"internal/httpserver", "internal/lineage", "node/clock", "node/control", "node/internal/hosted", "node/internal/loop", "node/peer", "node/replica", "node/route", "proto/carillon/cluster/v1", "store"},
	"node/internal/datadir":               {"internal/lineage", "node/control", "node/peer", "store"},
	"node/internal/diskspace":             {"node/internal/alarm", "node/internal/loop"},
	"node/internal/gateway":               {"fsm", "internal/tuning", "node/internal/cluster", "node/internal/hosted", "node/route", "proto/carillon/storage/v1", "rpc"},
	"node/internal/hosted":                {"fsm", "node/clock", "node/control", "node/dispatch", "node/replica", "proto/carillon/storage/v1", "rpc", "store", "node/internal/quarantine", "internal/staleness"},
	"node/internal/loop":                  {"node/clock"},
	"node/internal/maintenance":           {"fsm", "node/control", "node/dispatch", "node/internal/hosted", "node/internal/loop", "node/replica", "proto/carillon/storage/v1", "rpc", "schedule", "store"},
	"node/internal/membership":            {"fsm", "internal/lineage", "node/control", "node/internal/alarm", "node/internal/cluster", "node/internal/datadir", "node/internal/hosted", "node/internal/loop", "node/internal/maintenance", "node/replica", "proto/carillon/cluster/v1", "store"},
	"node/internal/observe":               {"fsm", "internal/tzdata", "node/control", "node/dispatch", "node/expand", "node/internal/admin", "node/internal/admission", "node/internal/alarm", "node/internal/cluster", "node/internal/diskspace", "node/internal/gateway", "node/internal/hosted", "node/internal/loop", "node/replica", "proto/carillon/cluster/v1", "proto/carillon/storage/v1", "rpc", "schedule", "store", "internal/userinput"},
	"node/internal/timecontrol":           {"fsm", "node/clock", "node/dispatch", "node/expand", "node/internal/gateway", "node/internal/hosted", "node/internal/loop", "node/replica", "node/route", "proto/carillon/storage/v1", "rpc", "store"},
	"node/internal/web":                   {"internal/httpserver", "node/peer", "internal/certs", "node/internal/loop"},
	"node/internal/audit":                 {"fsm", "internal/access", "node/internal/loop", "proto/carillon/storage/v1", "rpc"},
	"node/internal/identity":              {"node/internal/alarm", "fsm", "internal/access", "node/control", "node/internal/loop", "rpc"},
	"node/internal/ratelimit":             {"internal/access", "node/internal/alarm", "node/internal/loop"},
	"node/internal/consumers":             {"internal/eventlog", "node/control", "node/internal/alarm", "node/internal/loop", "proto/carillon/v1", "rpc"},
	"node/internal/export":                {"fsm", "internal/httpserver", "node/control", "node/internal/gateway", "node/internal/hosted", "node/internal/identity", "node/internal/loop", "node/replica", "node/route", "proto/carillon/cluster/v1", "proto/carillon/cluster/v1/clusterv1connect", "proto/carillon/v1", "proto/codec", "rpc", "store"},
	"node/internal/quarantine":            {"fsm", "node/internal/alarm", "node/internal/loop", "proto/carillon/storage/v1", "rpc", "schedule", "store"},
	"node/internal/repair":                {"fsm", "node/control", "node/internal/hosted", "node/internal/loop", "proto/carillon/cluster/v1", "proto/carillon/cluster/v1/clusterv1connect", "proto/carillon/storage/v1", "proto/carillon/v1", "rpc", "store"},
	"node/internal/backupcheck":           {"fsm", "internal/backup", "store"},
	"node/internal/restore":               {"fsm", "internal/access", "internal/backup", "internal/eventlog", "internal/lineage", "node/control", "node/internal/audit", "node/internal/consumers", "node/internal/datadir", "node/internal/hosted", "node/internal/identity", "node/internal/maintenance", "node/replica", "proto/carillon/storage/v1", "proto/carillon/v1", "store"},
	"node/clock":                          {},
	"node/control":                        {"proto/carillon/storage/v1"},
	"node/dispatch":                       {"fsm", "wheel", "proto/carillon/storage/v1"},
	"node/expand":                         {"fsm", "proto/carillon/storage/v1"},
	"node/peer":                           {"node/clock", "node/replica", "internal/httpserver", "internal/mesh"},
	"node/route":                          {"fsm", "internal/httpserver", "node/dispatch", "node/replica", "proto/carillon/cluster/v1", "proto/carillon/cluster/v1/clusterv1connect", "proto/carillon/storage/v1", "proto/codec", "rpc", "store", "internal/spans", "internal/staleness"},
	"node/replica":                        {"fsm", "node/clock", "store", "proto/carillon/storage/v1"},
	"rpc":                                 {"internal/idhash", "internal/openapi", "internal/httpserver", "fsm", "cron", "schedule", "proto/carillon/v1", "proto/carillon/v1/carillonv1connect", "proto/carillon/storage/v1", "proto/codec", "internal/access", "internal/roster", "internal/userinput", "internal/warning", "internal/eventlog", "internal/reconcile", "internal/spans", "internal/throughput", "internal/staleness"},
	"store":                               {"fsm"},
	"fsm":                                 {"internal/idhash", "proto/carillon/storage/v1"},
	"internal/tzdata":                     {"cron"},
	"internal/tzdata/gen":                 {"cron", "internal/tzdata"},
	"internal/openapi":                    {},
	"internal/openapi/gen":                {},
	"internal/lineage":                    {"store"},
	"internal/access":                     {},
	"internal/certs":                      {},
	"internal/usertext":                   {},
	"cli/internal/convert":                {"cli/internal/yamlwidth", "cron", "internal/userinput", "proto/carillon/v1"},
	"internal/roster":                     {},
	"internal/userinput":                  {"cron", "proto/carillon/v1", "proto/codec"},
	"internal/warning":                    {"proto/carillon/v1"},
	"cli/internal/archive":                {"internal/backup", "internal/usertext", "proto/carillon/v1"},
	"internal/backup":                     {"proto/carillon/v1"},
	"internal/idhash":                     {},
	"internal/eventlog":                   {"fsm", "proto/carillon/storage/v1"},
	"internal/reconcile":                  {"cron", "fsm", "proto/carillon/storage/v1", "proto/carillon/v1", "schedule"},
	"internal/console":                    {"cron", "internal/access", "internal/cronwords", "internal/httpserver", "internal/userinput", "internal/warning", "proto/carillon/v1", "proto/carillon/v1/carillonv1connect", "internal/jobform"},
	"internal/cronwords":                  {"cron"},
	"cli/internal/otlp":                   {},
	"internal/staleness":                  {},
	"internal/testtier":                   {},
	"internal/mesh":                       {},
	"internal/tuning":                     {"proto/carillon/storage/v1"},
	"internal/testnet":                    {},
	"internal/spans":                      {},
	"internal/jobform":                    {"cron", "internal/userinput", "proto/carillon/v1"},
	"internal/throughput":                 {"fsm", "internal/access", "proto/carillon/storage/v1"},
	"internal/httpserver":                 {},
	"internal/freeport":                   {},
	"internal/testbinary":                 {},
	"integration/compat":                  {"internal/freeport"},
	"wheel":                               {},
	"cron":                                {},
	"schedule":                            {"cron", "proto/carillon/storage/v1"},
	"integration":                         {},
	"integration/sim":                     {"internal/idhash", "fsm", "internal/tuning", "internal/mesh", "internal/lineage", "node/control", "node/dispatch", "node/expand", "node/replica", "node/route", "proto/carillon/cluster/v1", "proto/carillon/cluster/v1/clusterv1connect", "proto/carillon/storage/v1", "rpc", "schedule", "store"},
	"proto/carillon/v1":                   {},
	"proto/carillon/storage/v1":           {},
	"proto/carillon/v1/carillonv1connect": {"proto/carillon/v1"},
	"proto/carillon/cluster/v1":           {"proto/carillon/storage/v1"},
	"proto/codec":                         {},

	"proto/carillon/cluster/v1/clusterv1connect": {"proto/carillon/cluster/v1"},
}

// owners says which packages may import a third party, by import path prefix.
var owners = map[string][]string{
	"go.etcd.io/etcd/client/pkg":    {"node/control", "node/internal/datadir"},
	"go.etcd.io/etcd/client/v3":     {"node/control"},
	"go.etcd.io/etcd/server":        {"node/control"},
	"go.etcd.io/raft":               {"node/replica", "node/control"},
	"github.com/cockroachdb/pebble": {"store"},
	"connectrpc.com":                {"rpc", "internal/console", "client", "client/clienttest/fake", "bench", "cli", "node/route", "node/internal/export", "node/internal/repair", "integration/sim", "proto/carillon/v1/carillonv1connect", "proto/carillon/cluster/v1/clusterv1connect"},
	"github.com/urfave/cli":         {"cli"},
	"go.yaml.in/yaml":               {"cli/manifest", "cli/internal/convert", "cli/internal/configfile"},
	"github.com/prometheus":         {"node", "node/internal/identity", "node/internal/admin", "node/internal/consumers", "node/internal/maintenance", "node/internal/observe", "node/internal/web", "relay", "cli", "client"},
	"go.opentelemetry.io":           {"client", "cli/internal/otlp", "internal/spans", "node", "node/internal/cluster", "node/route", "rpc"},
	"github.com/coreos/go-oidc":     {"node/internal/identity"},
	"github.com/go-jose":            {"node/internal/identity"},
	"github.com/minio/minio-go":     {"cli/internal/archive"},
	"github.com/aws":                {"cli/internal/archive"},
	"filippo.io/age":                {"cli/internal/archive"},
	"github.com/sony/gobreaker":     {"relay"},
}

type file struct {
	path, pkg string
	ast       *ast.File
	imports   []string
}

// sources parses the tree's Go files, tests left out.
func sources(t *testing.T) []file {
	t.Helper()
	var files []file
	fset := token.NewFileSet()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel("..", path)
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") && rel != "." || d.Name() == "node_modules") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		pkg := filepath.ToSlash(filepath.Dir(rel))
		if pkg == "." {
			pkg = ""
		}
		one := file{path: filepath.ToSlash(rel), pkg: pkg, ast: f}
		for _, spec := range f.Imports {
			p, _ := strconv.Unquote(spec.Path.Value)
			one.imports = append(one.imports, p)
		}
		files = append(files, one)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 20 {
		t.Fatalf("found only %d Go files: the walk is broken", len(files))
	}
	return files
}

func TestImportArrows(t *testing.T) {
	for _, f := range sources(t) {
		allowed, known := arrows[f.pkg]
		if !known {
			t.Errorf("%s: package %q has no line in the table of arrows", f.path, f.pkg)
			continue
		}
		for _, imp := range f.imports {
			if own, ok := strings.CutPrefix(imp, module+"/"); ok && !slices.Contains(allowed, own) {
				t.Errorf("%s imports %s: an arrow that is not drawn", f.path, own)
			}
			for prefix, who := range owners {
				if (imp == prefix || strings.HasPrefix(imp, prefix+"/")) && !slices.Contains(who, f.pkg) {
					t.Errorf("%s imports %s: that belongs to %v", f.path, imp, who)
				}
			}
		}
	}
}

// TestPureCore: fsm and wheel know no clock, no randomness, no goroutine, no logging and no host zone.
func TestPureCore(t *testing.T) {
	forbidden := []string{"time", "math/rand", "math/rand/v2", "crypto/rand", "os", "log", "log/slog", "sync", "net", "context", "io/fs"}
	for _, f := range sources(t) {
		if f.pkg != "fsm" && f.pkg != "wheel" {
			continue
		}
		for _, imp := range f.imports {
			if slices.Contains(forbidden, imp) {
				t.Errorf("%s imports %s", f.path, imp)
			}
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt:
				t.Errorf("%s starts a goroutine", f.path)
			case *ast.SelectStmt:
				t.Errorf("%s selects", f.path)
			case *ast.ChanType:
				t.Errorf("%s uses a channel", f.path)
			case *ast.Ident:
				if f.pkg == "fsm" && (n.Name == "float64" || n.Name == "float32") {
					t.Errorf("%s uses floats", f.path)
				}
			}
			return true
		})
	}
}

// TestLockFileNamesNoPlace: what the TypeScript client is built with is pinned by version and checksum; where it comes from
// is up to whoever installs it.
func TestLockFileNamesNoPlace(t *testing.T) {
	funding := regexp.MustCompile(`(?s)"funding": (\{.*?\}|\[.*?\])`) // npm copies these links from the packages
	for _, dir := range []string{"typescript", "integration/console"} {
		lock, err := os.ReadFile(filepath.Join("..", dir, "package-lock.json"))
		if err != nil {
			t.Fatal(err)
		}
		text := funding.ReplaceAllString(string(lock), "")
		if strings.Contains(text, `"resolved"`) || strings.Contains(text, "://") || strings.Count(text, `"integrity"`) < 10 {
			t.Errorf("package-lock.json names where packages come from, or has no checksums: %s/.npmrc was not heeded", dir)
		}
	}
}
