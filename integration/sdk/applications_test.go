//go:build sdks && applications

package sdk

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// edit replaces text in a file of an example.
type edit struct{ file, old, new string }

// application is an example, and what the drill changes in it.
type application struct {
	name string
	// install builds the SDK's package from $REPOSITORY, and installs it in the working directory. build follows any edits.
	install, build string
	// instrument adds what a drill needs to both versions, such as the task faultyKind; see faultyJobs.
	instrument []edit
	faultyKind string
	// upgrade makes version 2.
	upgrade []edit
}

// Version 2 of these applications takes a cent off each invoice through a new argument, and adds a receipt through a new task.
var applications = []application{{
	name: "django",
	install: `python3 -m build --no-isolation --wheel --outdir . "$REPOSITORY/python" &&
		python3 -m pip install --quiet --no-index --no-deps --target packages ./*.whl`,
	faultyKind: "shop.tasks.faulty",
	instrument: []edit{{"shop/tasks.py", "@task\n", `import ctypes, socket

@task
def faulty(name, action):
    if action == "hang":
        reader, writer = socket.socketpair()
        reader.recv(1)
    while action == "spin":
        pass
    if action == "crash":
        ctypes.string_at(0)
    if action == "block":
        ctypes.PyDLL(None).sleep(15)
    create_invoice.call(name, 1)
    if action == "crash-after-commit" and carillon.current().attempt == 1:
        ctypes.string_at(0)

@task
`}},
	upgrade: []edit{
		{"shop/tasks.py", "cents: int)", "cents: int, discount: int = 0)"},
		{"shop/tasks.py", "cents=cents", "cents=cents - discount"},
		{"shop/tasks.py", "@task\n", `@task
@carillon.django.options(retry=carillon.Retry(max_attempts=40, max_delay=10))
def send_receipt(order_id):
    create_invoice.call("receipt-" + order_id, 0)

@task
`},
		{"shop/views.py", "import create_invoice", "import create_invoice, send_receipt"},
		{"shop/views.py", "order.cents)\n", "order.cents, discount=1); send_receipt.enqueue(order.id)\n"},
	},
}, {
	name: "node",
	install: `(cd "$REPOSITORY/typescript" && npm pack --silent --ignore-scripts --pack-destination "$OLDPWD") &&
		rm package-lock.json && npm pkg delete dependencies.@carillon-scheduler/client && npm install --silent ./*.tgz`,
	build:      "npm run --silent build",
	faultyKind: "faulty",
	instrument: []edit{{"tasks.ts", "export default route(", `
const faulty = new Kind<{ name: string; action: string }>("faulty").handle(async ({ name, action }, execution) => {
  if (action === "hang") await new Promise(() => {});
  while (action === "spin");
  if (action === "crash") process.kill(process.pid, "SIGSEGV");
  if (action === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15_000);
  await postgresql.once(db, execution, async (tx) => void (await tx.insert(invoices).values({ orderId: name, cents: 1 })));
  if (action === "crash-after-commit" && execution.attempt === 1) process.kill(process.pid, "SIGKILL");
});
export default route(faulty, `}},
	upgrade: []edit{
		{"tasks.ts", "cents: z.int()", "cents: z.int(), discount: z.int().optional()"},
		{"tasks.ts", "values(invoice)", "values({ orderId: invoice.orderId, cents: invoice.cents - (invoice.discount ?? 0) })"},
		{"tasks.ts", "export default route(", `
export const sendReceipt = new Kind<string>("send-receipt", { retry: { maxAttempts: 30 } });
const receipt = sendReceipt.handle((id, execution) =>
  postgresql.once(db, execution, async (tx) => void (await tx.insert(invoices).values({ orderId: "receipt-" + id, cents: 0 }))),
);
export default route(receipt, `},
		{"web.ts", "{ sendInvoice }", "{ sendInvoice, sendReceipt }"},
		{"web.ts", "order.cents }));", "order.cents, discount: 1 })); await postgresql.enqueue(tx, sendReceipt.job(order.id));"},
	},
}}

// version is an installed copy of an application.
type version struct {
	t   *testing.T
	dir string
	env []string
}

// installVersions installs both versions outside the repository.
func (a application) installVersions(t *testing.T, env ...string) (first, second version) {
	repository, err := filepath.Abs("../..")
	check(t, err)
	env = append(env, "REPOSITORY="+repository, "PYTHONPATH=packages")
	first, second = version{t, t.TempDir(), env}, version{t, t.TempDir(), env}
	first.run(`(cd "$REPOSITORY/examples/` + a.name + `" && git ls-files | tar -c -T -) | tar -x && ` + a.install)
	first.apply(a.instrument)
	second.run("cp -a '" + first.dir + "/.' .")
	second.apply(a.upgrade)
	first.run(a.build)
	second.run(a.build)
	return first, second
}

func (v version) apply(edits []edit) {
	for _, e := range edits {
		path := filepath.Join(v.dir, e.file)
		text, err := os.ReadFile(path)
		if check(v.t, err); !strings.Contains(string(text), e.old) {
			v.t.Fatalf("%s no longer contains %q", e.file, e.old)
		}
		check(v.t, os.WriteFile(path, []byte(strings.Replace(string(text), e.old, e.new, 1)), 0o600))
	}
}

// procfile returns the example's command for a process type.
func (v version) procfile(name string) string {
	text, err := os.ReadFile(filepath.Join(v.dir, "Procfile"))
	check(v.t, err)
	return string(regexp.MustCompile("(?m)^" + name + ": (.*)").FindSubmatch(text)[1])
}

func (v version) command(script string) *exec.Cmd {
	cmd := exec.Command("bash", "-c", "ulimit -c 0; "+script)
	cmd.Dir, cmd.Env = v.dir, append(os.Environ(), v.env...)
	return cmd
}

func (v version) run(script string) {
	if output, err := v.command(script).CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

// start runs a program. The returned function checks that it is still running, and that it ends successfully on SIGTERM.
func (v version) start(script string, env ...string) (stop func()) {
	cmd := v.command("exec " + script)
	cmd.Env = append(cmd.Env, env...)
	p, _ := startCommand(v.t, cmd)
	return func() {
		check(v.t, cmd.Process.Signal(syscall.SIGTERM))
		await(v.t, script+" exits", p.HasExited)
		if !cmd.ProcessState.Success() {
			v.t.Errorf("%s ended with %s", script, cmd.ProcessState)
		}
	}
}
