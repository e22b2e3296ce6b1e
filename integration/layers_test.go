package integration

import (
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The order of the layers is the table in docs/internals/architecture.md. The rules here hold whatever that order is. They use the
// table's patterns, separated by spaces.

const serverPackages = "{node,rpc,control,shard,fsm,store}/... proto/carillon/{storage,cluster}/..."

// importBans name packages that must not depend on others, even indirectly. Each ban may exempt some importers.
var importBans = []struct{ from, to, except string }{
	{"node/...", "rpc/... console/...", "node node/faulty"},
	{"rpc/...", "store control/... console/...", ""},
	{"{client,notify,console,internal}/... cli/bench cli/internal/{command,relay}", serverPackages, "client/clienttest"},
	{"{client,notify}/... cli/internal/{command,relay}", "internal/{api/access,base/httpserver}", "client/clienttest"},
	{serverPackages + " {console,backup}/...", "{client,notify}/...", ""},
	{"{client,notify}/... " + serverPackages, "internal/base/dburl github.com/jackc/...", "client/sqljobs/pgxjobs"},
	{"cli/internal/{cmd,flags,connection,output,exit}", serverPackages, ""},
	{"node/{dispatch,expand} control/...", "store", ""},
	{"node/{route,peer,replica,dispatch,expand}", "control/...", ""},
	{"control control/placement", "go.etcd.io/etcd/...", ""},
}

// importLimits name all that some packages may import directly from a part of the module.
var importLimits = []struct{ from, within, only string }{
	{"fsm/...", "...", "fsm/... internal/api/{idhash,jobheader,joboption,taskname} internal/base/truncate proto/carillon/storage/v1"},
	{"internal/api/taskname", "...", "internal/base/truncate"},
	{"wheel cron internal/api/{idhash,jobheader,joboption} internal/base/truncate node/clock", "...", ""},
	{"store", "...", "fsm/{keys,rows,query}"},
	{"internal/base/...", "...", "internal/base/..."},
	{"internal/api/...", "...", "internal/{api,base}/... proto/..."},
	{"internal/text/...", "internal/...", "internal/{text,api,base}/..."},
	{"node/dispatch/{internal/timers,fair,shares}", "node/dispatch/...", "node/dispatch/internal/timing"},
	{"cli/... client/clienttest", serverPackages, "node node/{peer,rescue,testnode,backup/restore}"},
}

// dependencyOwners name the packages that may import a third party.
var dependencyOwners = map[string]string{
	"go.etcd.io/etcd/client/pkg/...":          "control/etcdplane node/internal/datadir",
	"go.etcd.io/etcd/{client/v3,server}/...":  "control/etcdplane",
	"go.etcd.io/raft/...":                     "node/replica control/etcdplane",
	"github.com/cockroachdb/pebble/...":       "store",
	"connectrpc.com/...":                      connectUsers,
	"github.com/urfave/cli/...":               "cli cli/internal/...",
	"go.yaml.in/yaml/...":                     "cli/internal/{manifest,convert,input}",
	"github.com/prometheus/...":               "node node/{internal,backup}/... cli/internal/{relay,worker} internal/api/connector client{,/sqljobs}",
	"go.opentelemetry.io/...":                 "{client,rpc}/... cli/internal/serve internal/base/spans node node/internal/cluster node/route",
	"github.com/{coreos/go-oidc,go-jose}/...": "node/internal/identity",
	"github.com/aws/...":                      "backup/objstore internal/testutil/testserver",
	"filippo.io/age/...":                      "backup/archive integration/{compat,bench/mixes}",
	"github.com/jackc/...":                    "internal/base/dburl client/sqljobs/pgxjobs examples/go integration/bench/peers",
	"github.com/go-sql-driver/...":            "internal/base/dburl",
	"modernc.org/...":                         "internal/base/dburl integration/bench/features/programs/golang",
	"github.com/emersion/...":                 "notify",
	"github.com/sony/gobreaker/...":           "cli/internal/relay",
}

const connectUsers = `{rpc,client,cli,console,proto}/... integration/sim internal/api/{connector,rpcerror} internal/testutil/testnet
	node/{route,faulty,backup/export} node/internal/{cluster,connectors,failover,gateway,peerrpc,repair,splitter}`

// commandHelpers are the packages of cli/internal that are not command groups.
const commandHelpers = "cli/internal/{cell,cmd,command,connection,convert,exit,flags,input,manifest,output,relay,selection}"

// groupExceptions are the only imports of a command group from within cli/internal.
var groupExceptions = map[string][]string{
	"cluster":     {"clusterinit", "serve"},
	"clusterinit": {"serve"},
	"crontab":     {"events", "jobfiles", "serve", "worker"},
	"demo":        {"executions", "serve"},
	"events":      {"access", "worker"},
	"jobs":        {"executions", "jobfiles", "queues"},
	"outbox":      {"worker"},
	"serve":       {"events", "outbox", "worker"},
}

// expandBraces turns a/{b,c} into a/b and a/c.
func expandBraces(pattern string) (patterns []string) {
	before, rest, _ := strings.Cut(pattern, "{")
	choices, after, _ := strings.Cut(rest, "}")
	for choice := range strings.SplitSeq(choices, ",") {
		patterns = append(patterns, before+choice+after)
	}
	return patterns
}

func matchesPackage(patterns, pkg string) bool {
	for pattern := range strings.FieldsSeq(patterns) {
		for _, one := range expandBraces(pattern) {
			if root, isTree := strings.CutSuffix(one, "..."); one == pkg || isTree && strings.HasPrefix(pkg+"/", root) {
				return true
			}
		}
	}
	return false
}

// layerTable maps each pattern on the architecture page to its row, counted from the top.
type layerTable map[string]int

func readLayers(t *testing.T) layerTable {
	page, err := os.ReadFile("../docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Packages\n")
	section, _, _ = strings.Cut(section, "\n## ")
	table := layerTable{}
	for row, cell := range regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(section, -1) {
		for pattern := range strings.SplitSeq(cell[1], "`, `") {
			for _, one := range expandBraces(pattern) {
				if _, ok := table[one]; ok {
					t.Errorf("architecture.md names %s twice", one)
				}
				table[one] = row
			}
		}
	}
	return table
}

// pattern returns the most specific pattern that matches pkg, or "".
func (l layerTable) pattern(pkg string) string {
	if _, ok := l[pkg]; ok {
		return pkg
	}
	for ; pkg != "."; pkg = path.Dir(pkg) {
		if _, ok := l[pkg+"/..."]; ok {
			return pkg + "/..."
		}
	}
	return ""
}

// importGraph maps the module's packages to their imports. Its own packages are named relative to its root.
type importGraph map[string][]string

func readImports(t *testing.T) importGraph {
	g := importGraph{}
	for _, f := range sources(t) {
		imports := g[f.pkg]
		for _, imp := range f.imports {
			imports = append(imports, strings.TrimPrefix(imp, module+"/"))
		}
		g[f.pkg] = slices.Compact(slices.Sorted(slices.Values(imports)))
	}
	return g
}

// chainTo returns a chain of imports from pkg to a package that matches patterns, or nil.
func (g importGraph) chainTo(pkg, patterns string, seen map[string]bool) []string {
	if matchesPackage(patterns, pkg) {
		return []string{pkg}
	}
	seen[pkg] = true
	for _, imp := range g[pkg] {
		if !seen[imp] {
			if chain := g.chainTo(imp, patterns, seen); chain != nil {
				return append([]string{pkg}, chain...)
			}
		}
	}
	return nil
}

var servicePackage = regexp.MustCompile(`^rpc/internal/service/[^/]+`)

// objection returns why pkg must not import imp directly, or "".
func (l layerTable) objection(pkg, imp string) string {
	for dependency, owners := range dependencyOwners {
		if matchesPackage(dependency, imp) && !matchesPackage(owners, pkg) {
			return "it belongs to " + owners
		}
	}
	switch target := l.pattern(imp); {
	case target == "":
		return ""
	case strings.HasPrefix(imp, "cli/internal/") && pkg != "cli" && !matchesPackage(commandHelpers, imp):
		if slices.Contains(groupExceptions[path.Base(pkg)], path.Base(imp)) {
			return ""
		}
		return "only cli may import a command group"
	case servicePackage.MatchString(imp) && pkg != "rpc" && servicePackage.FindString(pkg) != servicePackage.FindString(imp):
		return "only rpc may import a service"
	case l[target] < l[l.pattern(pkg)]:
		return "it is in a higher row of architecture.md"
	}
	for _, limit := range importLimits {
		if matchesPackage(limit.from, pkg) && matchesPackage(limit.within, imp) && !matchesPackage(limit.only, imp) {
			return "importLimits does not allow it"
		}
	}
	return ""
}

func (l layerTable) violations(g importGraph) (found []string) {
	unused := maps.Clone(l)
	for pkg, imports := range g {
		if delete(unused, l.pattern(pkg)); l.pattern(pkg) == "" {
			found = append(found, pkg+" has no row in architecture.md")
		}
		for _, imp := range imports {
			if why := l.objection(pkg, imp); why != "" {
				found = append(found, fmt.Sprintf("%s imports %s, but %s", pkg, imp, why))
			}
		}
		for _, ban := range importBans {
			if matchesPackage(ban.from, pkg) && !matchesPackage(ban.except, pkg) {
				if chain := g.chainTo(pkg, ban.to, map[string]bool{}); chain != nil {
					found = append(found, "banned dependency: "+strings.Join(chain, " -> "))
				}
			}
		}
	}
	for pattern := range unused {
		found = append(found, "architecture.md names "+pattern+", which matches no package")
	}
	for pkg, groups := range groupExceptions {
		for _, group := range groups {
			if !slices.Contains(g["cli/internal/"+pkg], "cli/internal/"+group) {
				found = append(found, fmt.Sprintf("%s no longer imports %s: remove it from groupExceptions", pkg, group))
			}
		}
	}
	slices.Sort(found)
	return found
}

func TestLayers(t *testing.T) {
	for _, violation := range readLayers(t).violations(readImports(t)) {
		t.Error(violation)
	}
}

func TestLayerViolationsAreReported(t *testing.T) {
	table, actual := readLayers(t), readImports(t)
	table["removed"] = 0
	for _, c := range []struct{ pkg, imp, want string }{
		{"shard", "control", "shard imports control, but it is in a higher row"},
		{"internal/launch", "node", "internal/launch imports node, but it is in a higher row"},
		{"node/clock", "rpc", "banned dependency: node/clock -> rpc"},
		{"rpc", "store", "banned dependency: rpc -> store"},
		{"client", "fsm", "banned dependency: notify -> client -> fsm"},
		{"console", "backup/undo", "banned dependency: console -> backup/undo -> fsm/"},
		{"node", "client", "banned dependency: node -> client"},
		{"rpc/internal/service/a", "rpc/internal/service/b", "only rpc may import a service"},
		{"cli/internal/queues", "cli/internal/jobs", "only cli may import a command group"},
		{"cli/internal/jobs", "store", "importLimits does not allow it"},
		{"fsm/keys", "cron", "importLimits does not allow it"},
		{"internal/base/certs", "internal/api/access", "importLimits does not allow it"},
		{"node/replica", "github.com/cockroachdb/pebble/v2", "it belongs to store"},
		{"control", "go.etcd.io/etcd/api/v3/mvccpb", "banned dependency: control/placement -> control -> go.etcd"},
		{"internal/added", "fmt", "internal/added has no row"},
		{"node", "fmt", "removed, which matches no package"},
	} {
		g := maps.Clone(actual)
		g[c.pkg] = append([]string{c.imp}, g[c.pkg]...)
		if got := strings.Join(table.violations(g), "\n"); !strings.Contains(got, c.want) {
			t.Errorf("when %s imports %s, want %q among:\n%s", c.pkg, c.imp, c.want, got)
		}
	}
}

// stablePackages are those that docs/reference/compatibility.md lets programs import.
const stablePackages = "client client/{durable,clienttest,sqljobs,sqljobs/pgxjobs} notify proto/carillon/..."

func TestImportablePackagesSayThatTheyAreNotStable(t *testing.T) {
	comments := map[string]string{}
	for _, f := range sources(t) {
		isInternal := strings.Contains("/"+f.pkg+"/", "/internal/")
		if !isInternal && f.ast.Name.Name != "main" && !matchesPackage(stablePackages, f.pkg) {
			comments[f.pkg] += f.ast.Doc.Text()
		}
	}
	for pkg, comment := range comments {
		if !strings.Contains(comment, "not stable") {
			t.Errorf("other modules can import %s, so its comment must say that it is not stable", pkg)
		}
	}
}
