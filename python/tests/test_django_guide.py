"""Follows the section on schedules in docs/guides/django.md, in a new project."""

import re
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path

from support import HANG, ROOT, binary, eventually, run

import carillon
from carillon.testing import Server

DATABASES = 'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}'
MANAGE = """
import os
from django.core.management import execute_from_command_line

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
execute_from_command_line()
"""


def test_a_task_runs_on_a_schedule(python: Callable[..., subprocess.Popen[str]], server: Server, tmp_path: Path) -> None:
    page = (ROOT / "docs/guides/django.md").read_text()
    section = page.partition("\n## Schedules\n")[2].partition("\n## ")[0]
    (settings,) = re.findall(r"```python\n# examples/django/shop/settings.py\n(.*?)```", page, re.DOTALL)
    files = re.findall(r"```python\n# (\S+)\n(.*?)```", section, re.DOTALL)
    for name, text in [*files, ("settings.py", settings + DATABASES), ("manage.py", MANAGE)]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (commands,) = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    sync, trigger, work = (shlex.split(line, comments=True)[1:] for line in commands.splitlines())

    assert python(*sync).wait(HANG) == 0
    run(binary(), *trigger, "--addr", server.address)
    worker = python(*work, stdout=subprocess.PIPE)
    with carillon.Client(server.address) as client:
        eventually(lambda: "EXECUTION_STATE_SUCCEEDED" in str(client.call("JobService/GetJobHistory", {"id": "report"})))
        client.delete("report")
    worker.terminate()
    assert "sending the report" in worker.communicate(timeout=HANG)[0]
