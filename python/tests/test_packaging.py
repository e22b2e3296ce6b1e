"""Installs the package as users do. The environments borrow the build tools from this one, so no index is needed."""

import os
import shutil
import sys

import pytest
from support import ROOT, run

# It has no `if __name__` guard, which the worker must not need.
PROGRAM = """
import importlib.metadata, pathlib, sys, threading
import carillon

package = pathlib.Path(carillon.__file__).parent
assert package.is_relative_to(sys.prefix) and (package / "py.typed").exists()
assert len(list(package.glob("django/migrations/0001_*.sql"))) == 3
assert importlib.metadata.distribution("carillon-scheduler").entry_points["carillon.testing"].group == "pytest11"

app = carillon.App()

@app.task(queue=sys.argv[1])
def add(a: int, b: int) -> int:
    return a + b

def produce():
    try:
        print(add.enqueue(40, 2).result(60))
    finally:
        worker.stop()

worker = carillon.Worker(app)
threading.Thread(target=produce).start()
worker.run()
"""


def wheel(checkout):
    run(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", checkout / "dist", checkout / "python")
    return next((checkout / "dist").glob("*.whl"))


def git_url(checkout):
    git = ["git", "-C", checkout, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for command in (["init"], ["add", "."], ["commit", "--no-verify", "--message=test"]):
        run(*git, *command)
    return f"git+{checkout.as_uri()}#subdirectory=python"


@pytest.mark.parametrize("source", [wheel, git_url])
def test_the_installed_package_runs_a_job(source, server, tmp_path, queue):
    checkout, python = tmp_path / "checkout", tmp_path / "venv/bin/python"
    shutil.copytree(ROOT / "python", checkout / "python", ignore=shutil.ignore_patterns("__pycache__", ".*"))
    options = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": "", "CARILLON_ADDR": server.address}}
    run(sys.executable, "-m", "venv", "--system-site-packages", "--without-pip", tmp_path / "venv")
    run(python, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--no-cache-dir", source(checkout), **options)
    shutil.rmtree(checkout)
    (tmp_path / "program.py").write_text(PROGRAM)
    assert run(python, "program.py", queue, **options) == "42\n"
