"""Serves folders with versitygw on loopback, behind an HTTPS relay that delays requests and counts bytes.

serve_minimal uses object_server.py instead, which needs far less CPU time.
"""

import multiprocessing
import os
import secrets
import select
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest import mock

from .runner import Failure

DELAY, HOST = 0.03, "127.0.0.1"
sent: Any = multiprocessing.get_context("fork").Value("q")  # total bytes sent to all clients


def forward(plain: socket.socket, tls: ssl.SSLContext, port: int) -> None:
    """Relay one connection, until either side hangs up."""
    with (
        suppress(OSError),
        tls.wrap_socket(plain, server_side=True) as client,
        socket.create_connection((HOST, port)) as server,
    ):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        buffer = memoryview(bytearray(1 << 18))
        while size := (source := select.select([client, server], [], [])[0][0]).recv_into(buffer):
            if source is server:
                with sent.get_lock():
                    sent.value += size
            elif bytes(buffer[:5]).startswith((b"GET ", b"HEAD ")):
                time.sleep(DELAY)
            (client if source is server else server).sendall(buffer[:size])


def relay(listener: socket.socket, tls: ssl.SSLContext, port: int) -> None:
    while True:
        threading.Thread(target=forward, args=(listener.accept()[0], tls, port), daemon=True).start()


def create_tls_context(certificate: Path) -> ssl.SSLContext:
    """Write a self-signed certificate, and return a server TLS context that uses it. LitData requires HTTPS."""
    key = certificate.with_suffix(".key")
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={HOST}".split()
    command += ["-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=critical,CA:FALSE"]
    try:
        subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(f"failed to create a TLS certificate; install OpenSSL 3 ({error})") from error
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    return tls


def wait_for(server: subprocess.Popen[bytes], port: int) -> None:
    end = time.monotonic() + 30
    while server.poll() is None and time.monotonic() < end:
        with suppress(ConnectionRefusedError), socket.create_connection((HOST, port)):
            return
        time.sleep(0.05)
    raise Failure("versitygw did not start")


def use_endpoint(endpoint: str, secret: str, **extra_env: str) -> AbstractContextManager[object]:
    """Return a context manager that overrides the AWS and proxy variables, so that all requests go to endpoint."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    env = {name: value for name, value in env.items() if not name.lower().endswith("_proxy")}
    env.update(AWS_ENDPOINT_URL=endpoint, S3_ENDPOINT_URL=endpoint)
    env.update(AWS_ACCESS_KEY_ID="bench", AWS_SECRET_ACCESS_KEY=secret)
    env.update(AWS_REGION="us-east-1", AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true")
    env.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, **extra_env)
    context: AbstractContextManager[object] = mock.patch.dict(os.environ, env, clear=True)
    return context


@contextmanager
def serve_minimal(folder: Path) -> Iterator[None]:
    """Serve a folder over HTTP at AWS_ENDPOINT_URL, under any bucket name."""
    # A forked server would share pages with the loader, and distort the measurement of its memory.
    command = [sys.executable, "-I", str(Path(__file__).with_name("object_server.py")), str(folder), str(DELAY)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            port = server.stdout.readline().strip()
            if not port:
                raise Failure("object_server.py did not start")
            with use_endpoint(f"http://{HOST}:{port}", secrets.token_hex()):
                yield
        finally:
            server.kill()


@contextmanager
def serve(root: Path) -> Iterator[None]:
    """Serve each folder in root as a bucket, at AWS_ENDPOINT_URL."""
    program = shutil.which("versitygw", path=Path(sys.prefix).parent / "bin") or shutil.which("versitygw")
    if not program:
        raise Failure("versitygw is not installed; run bench/peers/setup")
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        with socket.create_server((HOST, 0)) as free:
            port = free.getsockname()[1]
        secret, endpoint = secrets.token_hex(), f"https://{HOST}:{listener.getsockname()[1]}"
        command = [program, "--quiet", "--keep-alive", "--port", f"{HOST}:{port}", "posix", str(root)]
        keys = {"ROOT_ACCESS_KEY": "bench", "ROOT_SECRET_KEY": secret}
        server = stack.enter_context(subprocess.Popen(command, env=keys, stdout=subprocess.DEVNULL))
        stack.callback(server.kill)
        wait_for(server, port)
        front = multiprocessing.get_context("fork").Process(
            target=relay, args=(listener, create_tls_context(root / "relay.pem"), port)
        )
        front.start()
        stack.callback(front.join)
        stack.callback(front.kill)
        trusted = dict.fromkeys(("SSL_CERT_FILE", "AWS_CA_BUNDLE", "CURL_CA_BUNDLE"), str(root / "relay.pem"))
        with use_endpoint(endpoint, secret, **trusted):
            yield
