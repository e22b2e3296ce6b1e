"""Runs the examples of the repository's README in order, in one directory and on one port, as a reader would."""

import os
import random
import re
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from support import HANG, ROOT, SOURCE, binary, eventually

# This line needs the network. test_packaging.py tests the package.
INSTALL = "python3 -m venv .venv && . .venv/bin/activate && pip install ./python\n"


def first_of_three_free_ports() -> int | None:
    first = random.randrange(10_000, 20_000)  # Outgoing connections take higher ports.
    with suppress(OSError), ExitStack() as listeners:
        for port in range(first, first + 3):
            listeners.enter_context(socket.create_server(("127.0.0.1", port)))
        return first
    return None


def test_the_examples_run_in_order(tmp_path):
    readme = (ROOT / "README.md").read_text()
    _make, tasks, worker, program, cron, cluster, secure_worker = re.findall(r"```\w+\n(.*?)```", readme, re.DOTALL)
    assert "`./carillon serve`" in readme
    assert worker.startswith(INSTALL)
    (tmp_path / "carillon").symlink_to(Path(binary()).resolve())
    (tmp_path / "tasks.py").write_text(tasks)
    port = eventually(first_of_three_free_ports)
    address = f"127.0.0.1:{port}"
    environment = {
        **os.environ,
        "PYTHONPATH": str(SOURCE),
        "PYTHONUNBUFFERED": "1",
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "CARILLON_CONFIG": str(tmp_path / "contexts.json"),
    }

    @contextmanager
    def terminal(name, block, **variables):
        """Runs a block until Ctrl-C at the end of the context. Yields a function that waits for texts in its output."""
        script = re.sub(r"(?m)^python\b", shlex.quote(sys.executable), block.replace("7070", str(port)))
        log = tmp_path / f"{name}.log"
        with log.open("w") as file:
            shell = subprocess.Popen(
                ["bash", "-ec", script], cwd=tmp_path, env=environment | variables, stdout=file, stderr=file, start_new_session=True
            )

        def expect(*texts):
            eventually(lambda: shell.poll() is not None or all(text in log.read_text() for text in texts))
            assert shell.poll() is None

        try:
            yield expect
            os.killpg(shell.pid, signal.SIGINT)
            assert shell.wait(HANG) == 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGTERM)
            print(log.read_text())
            shell.wait(HANG)

    with terminal("server", "./carillon serve", CARILLON_LISTEN=address):
        with terminal("worker", worker.removeprefix(INSTALL), CARILLON_ADDR=address) as expect:
            expect("Ada", "hello Grace")
        with terminal("program", program, CARILLON_ADDR=address) as expect:
            expect("received: hello Ada")
    with terminal("cron", cron, CARILLON_LISTEN=address) as expect:
        expect("line=tick")
    with terminal("cluster", cluster) as expect_cluster:
        expect_cluster(*(f"https://127.0.0.1:{port + node}/console/" for node in range(3)))
        with terminal("secure-worker", secure_worker) as expect:
            expect("Ada", "hello Grace")
