"""Runs the examples of docs/guides/python.md."""

import subprocess

from support import HANG, write_guide


def test_the_examples_run(python, tmp_path):
    write_guide(tmp_path)
    examples = {"tasks", "produce", "serve", "billing", "orders", "export", "traced", "test_tasks"}
    assert {path.stem for path in tmp_path.glob("*.py")} == examples

    def output_of(*args):
        process = python(*args, stdout=subprocess.PIPE)
        output = process.communicate(timeout=HANG)[0]
        assert process.returncode == 0, output
        return output

    worker = python("-m", "carillon", "worker", "tasks:app", "--processes=2")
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
    worker = python("-m", "carillon", "worker", "orders:app")
    assert output_of("orders.py") == "label for 42\nrefund of 42\nunsold\n"
    worker.terminate()
    worker = python("-m", "carillon", "worker", "traced:app")
    enqueue = f"traced.trace_id.options(headers={{'traceparent': '00-{7:032x}-{8:016x}-01'}}).enqueue()"
    assert output_of("-c", f"import traced; print({enqueue}.result())") == "7\n"
    worker.terminate()
    assert output_of("serve.py") == "ada@example.com\n"
    assert "1 passed" in output_of("-m", "pytest", "-p", "carillon.testing", "test_tasks.py")
