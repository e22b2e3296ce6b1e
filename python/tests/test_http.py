"""The client's HTTP, against servers that send scripted bytes, and forward proxies."""

import asyncio
import contextlib
import gc
import os
import select
import socket
import socketserver
import ssl
import threading

import pytest
from support import HANG, binary, eventually, run

import carillon
from carillon._http import Deadlines, pool, stream
from carillon._http.replies import read_reply

METHOD = "ClusterService/GetCluster"  # The client makes no other call before it.
OK = b'HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{"a":1}'


class Scripted(socketserver.ThreadingTCPServer):
    """Sends self.reply for each request, or nothing if that is None. As a proxy, it connects every tunnel to the port self.target."""

    daemon_threads = True

    def __init__(self, tls):
        super().__init__(("127.0.0.1", 0), Handler)
        self.tls, self.reply, self.target = tls, OK, 0
        self.port = self.server_address[1]
        self.address = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"
        self.heads, self.sockets, self.closed = [], [], []

    def finish_request(self, request, address):
        with contextlib.suppress(OSError), self.tls.wrap_socket(request, server_side=True) if self.tls else request as connection:
            self.sockets.append(connection)
            super().finish_request(connection, address)
        self.closed.append(address)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while self.rfile.peek(1):
            head = b"".join(iter(self.rfile.readline, b"\r\n")).decode()
            self.rfile.read(int(head.partition("Content-Length: ")[2] or 0))
            self.server.heads.append(head)
            if self.server.target:
                return self.tunnel()
            self.wfile.write(self.server.reply or b"")

    def tunnel(self):
        with socket.create_connection(("127.0.0.1", self.server.target)) as target:
            self.wfile.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
            while data := (source := select.select([self.request, target], [], [])[0][0]).recv(1 << 16):
                (self.request if source is target else target).sendall(data)


@pytest.fixture
def serve(cleanup):
    def start(tls=None):
        server = cleanup.enter_context(Scripted(tls))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        cleanup.callback(server.shutdown)
        return server

    return start


@pytest.fixture
def connect(cleanup, monkeypatch):
    """Makes a client. Loopback addresses never use a proxy, so the test names that itself."""

    def make(address, proxy=None, **options):
        monkeypatch.setattr(pool, "proxy_for", lambda url: proxy)
        return cleanup.enter_context(carillon.Client(address, **options))

    return make


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    directory = tmp_path_factory.mktemp("certificates")
    run(binary(), "certs", "create", "--dir", directory, "--host", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem", directory / "server-key.pem")
    return context, directory / "ca.pem"


def parse(data, step):
    received = bytearray()
    parser = read_reply(received, is_tunnel=False)
    try:
        for start in range(0, len(data), step):
            received += data[start : start + step]
            next(parser)
        parser.throw(EOFError())
    except StopIteration as end:
        assert start + step >= len(data), "the parser has left bytes for the next response"
        return end.value


@pytest.mark.parametrize("step", [1, 1000])
@pytest.mark.parametrize(
    ("data", "keeps_connection"),
    [
        (b"HTTP/1.1 200 OK\r\ncontent-LENGTH:3 \r\n\r\nabc", True),
        (b"HTTP/1.1 200\nContent-Length: 3\nContent-Length: 3\n\nabc", True),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc", True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x=y\r\nab\r\n1\r\nc\r\n0\r\nTrailer: 1\r\n\r\n", True),
        (b"HTTP/1.1 200 OK\r\nConnection: Close\r\nContent-Length: 3\r\n\r\nabc", False),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\nabc", False),
        (b"HTTP/1.1 200 OK\r\n\r\nabc", False),
    ],
)
def test_a_response_is_read_however_its_bytes_arrive(data, keeps_connection, step):
    reply = parse(data, step)
    assert (reply.status, reply.body, reply.keeps_connection) == (200, b"abc", keeps_connection)


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nabc", EOFError),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n", EOFError),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nabc\r\n0\r\n\r\n", ValueError),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n", ValueError),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n", ValueError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", ValueError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab", ValueError),
        (b"SSH-2.0-OpenSSH\r\n", ValueError),
        pytest.param(b"HTTP/1.1 200 OK\r\nA: " + b"a" * 300_000, ValueError, id="endless header"),
    ],
)
def test_an_incomplete_or_invalid_response_is_refused(data, error):
    with pytest.raises(error):
        parse(data, 50_000)


def test_a_connection_is_reused_until_the_server_closes_it_or_it_has_been_idle(serve, connect, monkeypatch):
    server = serve()
    client = connect(server.address + "/base")
    assert [client.call(METHOD, {}) for _ in range(3)] == [{"a": 1}] * 3
    assert len(server.sockets) == 1 and server.heads[0].startswith(f"POST /base/carillon.v1.{METHOD} HTTP/1.1\r\n")

    server.sockets[0].shutdown(socket.SHUT_WR)
    eventually(lambda: server.closed)
    monkeypatch.setattr(stream, "_IDLE_TIMEOUT", 0.05)
    assert client.call(METHOD, {}) == {"a": 1}  # It is not idempotent, and would fail on the old connection.
    eventually(lambda: len(server.closed) == 2)


@pytest.mark.parametrize(
    "reply", [OK + OK, OK.replace(b"200 OK", b"401 Unauthorized"), OK.replace(b"OK", b"OK\r\nCarillon-Isolated: true")]
)
def test_a_connection_is_not_reused_after_surplus_bytes_a_rejected_identity_or_an_isolated_node(serve, connect, reply):
    server = serve()
    client, server.reply = connect(server.address), reply
    for _ in range(2):
        with contextlib.suppress(carillon.CarillonError):
            client.call(METHOD, {})
    assert len(server.sockets) == 2


def test_a_cancelled_call_ends_its_request_even_if_a_child_has_the_socket(serve, connect, cleanup, monkeypatch):
    monkeypatch.setattr("carillon._connection.TRY_TIMEOUT", 2 * HANG)
    server = serve()
    client, server.reply = connect(server.address, timeout=2 * HANG), None

    async def cancel():
        call = asyncio.ensure_future(client.aio.call(METHOD, {}))
        await asyncio.to_thread(eventually, lambda: server.heads)
        (connection,) = client.aio._carillon_links[os.getpid()].connection._failover.current._pool._streams
        cleanup.enter_context(connection.transport.get_extra_info("socket").dup())  # as a fork does
        call.cancel()

    asyncio.run(cancel())
    eventually(lambda: server.closed)


def test_a_call_that_times_out_closes_its_connection(serve, connect):
    server = serve()
    server.reply = None
    with pytest.raises(carillon.CarillonError, match="did not respond in time") as raised:
        connect(server.address, timeout=0.1).call(METHOD, {})
    assert not raised.value.not_applied
    eventually(lambda: server.closed)


def test_each_request_fails_at_its_own_deadline():
    async def wait():
        deadlines = Deadlines(TimeoutError)
        late, finished, first, second = futures = [asyncio.get_running_loop().create_future() for _ in range(4)]
        for future, timeout in zip(futures, (2 * HANG, 0.001, 0.002, 0.02), strict=True):
            deadlines.add(future, timeout)
        deadlines.remove(finished)
        await asyncio.wait([first, second], timeout=HANG)
        assert [type(future.exception()) for future in (first, second)] == [TimeoutError] * 2
        assert not late.done() and not finished.done()

    asyncio.run(wait())


def test_a_client_that_is_dropped_closes_its_connections(serve, monkeypatch):
    monkeypatch.setattr(stream, "_IDLE_TIMEOUT", 2 * HANG)
    server = serve()
    carillon.Client(server.address).call(METHOD, {})
    eventually(lambda: gc.collect() >= 0 and server.closed)


def test_each_of_several_warnings_is_logged(serve, connect, caplog):
    server = serve()
    warnings = "".join(f'\r\nCarillon-Warning: {{"code":"{code}","message":"ä, b"}}' for code in ("one", "two"))
    server.reply = OK.replace(b"OK", b"OK" + warnings.encode())
    connect(server.address).call(METHOD, {})
    assert caplog.messages == ["server warning one: ä, b", "server warning two: ä, b"]


def test_a_plain_request_goes_to_the_proxy_with_its_credentials(serve, connect):
    server, proxy = serve(), serve()
    connect(server.address, f"http://ada:p%40ss@127.0.0.1:{proxy.port}").call(METHOD, {})
    assert proxy.heads[0].startswith(f"POST {server.address}/carillon.v1.{METHOD} HTTP/1.1\r\nHost: 127.0.0.1:{server.port}\r\n")
    assert "Proxy-Authorization: Basic YWRhOnBAc3M=\r\n" in proxy.heads[0] and not server.heads


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_tls_is_tunnelled_through_the_proxy(serve, connect, certificates, monkeypatch, scheme):
    tls, authority = certificates
    server, proxy = serve(tls), serve(tls if scheme == "https" else None)
    proxy.target = server.port
    monkeypatch.setenv("SSL_CERT_FILE", str(authority))
    client = connect(server.address, f"{scheme}://ada:p%40ss@127.0.0.1:{proxy.port}", token="secret")
    assert [client.call(METHOD, {"a": "a" * 200_000}) for _ in range(2)] == [{"a": 1}] * 2
    target = f"127.0.0.1:{server.port}"
    assert proxy.heads == [f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nProxy-Authorization: Basic YWRhOnBAc3M=\r\n"]
    assert "Bearer secret" in server.heads[0] and "Proxy-" not in server.heads[0]

    with pytest.raises(carillon.CarillonError, match="CERTIFICATE_VERIFY_FAILED") as raised:
        connect(f"https://wrong-name.localhost:{server.port}", proxy.address).call(METHOD, {})
    assert raised.value.not_applied


@pytest.mark.parametrize(("scheme", "message"), [("http", "responded with HTTP 407"), ("socks5", "not an http or https URL")])
def test_an_unusable_proxy_is_explained_without_its_password(serve, connect, scheme, message):
    server, proxy = serve(), serve()
    proxy.reply = b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n"
    with pytest.raises(carillon.CarillonError, match=message) as raised:
        connect(f"https://127.0.0.1:{server.port}", f"{scheme}://ada:secret@127.0.0.1:{proxy.port}", timeout=0.5).call(METHOD, {})
    assert raised.value.not_applied and "secret" not in str(raised.value)
