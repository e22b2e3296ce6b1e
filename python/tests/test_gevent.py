import socket
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from support import HANG, eventually

SITE = """
import carillon, gevent
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], INSTALLED_APPS=["django.contrib.contenttypes"], DEBUG_PROPAGATE_EXCEPTIONS=True,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}},
)
application = get_wsgi_application()
from django.contrib.contenttypes.models import ContentType

app = carillon.App(ADDRESS, defaults={"queue": QUEUE})
job = app.job("a").enqueue()
call_command("migrate", verbosity=0)
connections.close_all()
connections["default"].inc_thread_sharing()  # If Django is loaded before the patch, all greenlets get this connection.

def view(request, action):
    if action == "wait":
        try:
            job.result()
        except carillon.JobFailed as error:
            return HttpResponse(error.state)
    elif action == "give-up":
        with gevent.Timeout(0.01, False):
            job.result()
    elif action == "cancel":
        job.cancel()
    else:
        app.job("a").enqueue()
    return HttpResponse(str(ContentType.objects.count()))

urlpatterns = [path("<action>", view)]
"""


@pytest.mark.parametrize(
    ("flags", "first_line"),
    [([], ""), (["--preload"], ""), (["--preload"], "import gevent.monkey; gevent.monkey.patch_all()")],
    ids=["plain", "preloaded", "patched and preloaded"],
)
def test_the_orm_and_other_greenlets_work_beside_calls(python, proxy, queue, tmp_path, cleanup, flags, first_line):
    (tmp_path / "shop.py").write_text(f"{first_line}\nADDRESS, QUEUE = 'localhost:{proxy.server_port}', {queue!r}{SITE}")
    listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    web = cleanup.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=HANG, trust_env=False))
    gunicorn = python("-m", "gunicorn", "-k", "gevent", "-b", f"fd://{listener.fileno()}", *flags, "shop", pass_fds=[listener.fileno()])
    with ThreadPoolExecutor(5) as pool:
        waiting = pool.submit(web.get, "/wait")
        eventually(lambda: proxy.bodies("WaitJob"))
        assert {response.text for response in pool.map(web.get, ["/give-up", *["/enqueue"] * 20])} == {"1"}
        assert not waiting.done()
        assert web.get("/cancel").text == "1"
        assert waiting.result().text == "cancelled"
    web.close()
    gunicorn.terminate()
    assert gunicorn.wait(HANG) == 0


def test_a_patched_script_can_call_from_many_greenlets_and_exit(python, server, queue):
    script = f"""
import gevent.monkey; gevent.monkey.patch_all()
import asyncio, carillon
job = carillon.App({server.address.replace("127.0.0.1", "localhost")!r}).job("a", queue={queue!r})
assert len({{call.get().id for call in [gevent.spawn(job.enqueue) for _ in range(50)]}}) == 50
asyncio.run(job.enqueue_async())
"""
    assert python("-c", script).wait(HANG) == 0
