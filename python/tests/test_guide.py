"""Runs the examples of docs/guides/python.md."""

import sqlite3
import subprocess
from contextlib import closing

from support import HANG, binary, eventually, run, write_guide


def test_the_examples_run(python, server, tmp_path, cleanup):
    write_guide(tmp_path)
    assert {path.stem for path in tmp_path.glob("*.py")} == {"tasks", "produce", "serve", "bank", "billing", "export", "test_tasks"}

    def output_of(*args):
        process = python(*args, stdout=subprocess.PIPE)
        output = process.communicate(timeout=HANG)[0]
        assert process.returncode == 0, output
        return output

    worker = python("-m", "carillon", "worker", "tasks:app")
    assert output_of("produce.py") == "3\n7\n"
    worker.terminate()
    assert worker.wait(HANG) == 0
    worker = python("-m", "carillon", "worker", "export:app", stdout=subprocess.PIPE)
    assert output_of("-c", "import export; print(export.export.enqueue(3).result())") == "3\n"
    worker.terminate()
    assert "export took" in worker.communicate(timeout=HANG)[0]
    worker = python("-m", "carillon", "worker", "billing:app")
    assert output_of("billing.py") == "charged 2 accounts\nlist_accounts succeeded\ncharge succeeded\nreport succeeded\n"
    worker.terminate()
    assert output_of("serve.py") == "ada@example.com\n"
    assert "1 passed" in output_of("-m", "pytest", "-p", "carillon.testing", "test_tasks.py")

    database = cleanup.enter_context(closing(sqlite3.connect(tmp_path / "bank.db", timeout=HANG)))
    database.executescript(run(binary(), "outbox", "schema", "--database", "sqlite"))
    database.executescript("CREATE TABLE orders (account, cents); CREATE TABLE accounts AS SELECT 'ada' AS name, 1000 AS cents")
    output_of("-c", "import bank; bank.order('ada', 300)")
    (tmp_path / "db.url").write_text("sqlite:bank.db")
    relay = subprocess.Popen([binary(), "outbox", "run", "--addr", server.address, "--database-url-file", "db.url"], cwd=tmp_path)
    cleanup.callback(cleanup.enter_context(relay).kill)
    python("-m", "carillon", "worker", "bank:app")
    eventually(lambda: database.execute("SELECT cents FROM accounts").fetchall() == [(700,)])
