import pytest

from carillon._http.proxy import proxy_for


@pytest.mark.parametrize(
    ("entry", "direct", "proxied"),
    [
        ("10.0.0.0/8", "10.1.2.3:7070", "11.1.2.3:7070"),
        ("10.0.0.1/8", "10.1.2.3", "jobs.test"),
        ("fd00::/8", "[fd00::1]:7070", "10.1.2.3"),
        ("fd00:0::1", "[fd00::1]:7070", "[fd00::2]"),
        ("[fd00:0::1]:80", "[fd00::1]", "[fd00::1]:7070"),
        ("10.1.2.3:80", "10.1.2.3", "10.1.2.3:7070"),
        ("Jobs.test:80", "a.jobs.test", "myjobs.test"),
        ("*.jobs.test", "a.jobs.test:7070", "jobs.test"),
        ("10.0.0.0/33", "localhost", "10.0.0.0"),
    ],
)
def test_no_proxy_takes_ranges_ports_and_suffixes(monkeypatch, entry, direct, proxied):
    monkeypatch.setenv("http_proxy", "127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", f"other.test,, {entry}")
    assert proxy_for(f"http://{direct}") is None
    assert proxy_for(f"http://{proxied}") == "http://127.0.0.1:3128"
    monkeypatch.setenv("no_proxy", f"{entry},*")
    assert proxy_for(f"http://{proxied}") is None
