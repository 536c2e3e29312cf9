"""Fixtures that give a test a new bucket on a local emulator. Import the ones that you need."""

import base64
import hashlib
import hmac
import http.client
import json
import os
import shutil
import socket
import subprocess
import time
import uuid
from contextlib import closing, contextmanager
from urllib.parse import quote, urlencode

import pytest

KEY, SECRET = "test-key", "test-secret-0123456789"


def find_emulator(name):
    """Return the path of an emulator that .ci/run installs. If it is missing, skip the test (or fail, in CI)."""
    path = shutil.which(name)
    if path is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"needs {name}: see .ci/README.md")
    return path


@contextmanager
def run_server(command, **environment):
    """Run the server `command(port)` for the duration of the with block, and yield its loopback address."""
    with socket.socket() as reserved:  # bound but not listening, so that no other program picks the port
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = reserved.getsockname()
        with subprocess.Popen(
            command(address[1]), env={"PATH": os.environ["PATH"], **environment}, stdout=subprocess.DEVNULL
        ) as server:
            try:
                while not _is_listening(address):
                    assert server.poll() is None, f"{server.args} exited before it started listening"
                    time.sleep(0.02)
                yield "{}:{}".format(*address)
            finally:
                server.kill()


def _is_listening(address):
    with socket.socket() as client:
        return client.connect_ex(address) == 0


def request(address, method, path, body=b"", headers=None):
    """Send an HTTP request, assert that it succeeded, and return the response body."""
    with closing(http.client.HTTPConnection(address)) as connection:
        connection.request(method, path, body, headers or {})
        answer = connection.getresponse()
        content = answer.read()
    assert answer.status < 300, content
    return content


class S3Bucket:
    """A bucket on the versitygw S3 emulator, which stores the objects as files in `self.folder`."""

    def __init__(self, address, root):
        self.address, self.name = address, f"bucket-{uuid.uuid4().hex}"
        self.url, self.folder = f"s3://{self.name}", root / self.name
        self._put(f"/{self.name}", b"")

    def put(self, key, content):
        self._put(f"/{self.name}/{quote(key)}", content)

    def objects(self, prefix=""):
        """Return the content of each object whose key begins with prefix."""
        files = {path.relative_to(self.folder).as_posix(): path for path in self.folder.rglob("*") if path.is_file()}
        return {
            key: files[key].read_bytes()
            for key in sorted(files)
            if key.startswith(prefix) and not key.startswith(".sgwtmp/")
        }

    def _put(self, path, content):
        """Send a PUT request signed with AWS Signature Version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        digest = hashlib.sha256(content).hexdigest()
        headers = {"host": self.address, "x-amz-content-sha256": digest, "x-amz-date": now}
        names = ";".join(headers)
        canonical = "\n".join(
            ["PUT", path, "", *(f"{name}:{value}" for name, value in headers.items()), "", names, digest]
        )
        signed = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        key = f"AWS4{SECRET}".encode()
        for text in *scope.split("/"), signed:
            key = hmac.digest(key, text.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        )
        request(self.address, "PUT", path, content, headers)


@contextmanager
def versitygw(root, *flags):
    """Run the versitygw S3 emulator with the directories in `root` as buckets, and yield its address."""
    path = find_emulator("versitygw")
    with run_server(
        lambda port: [path, "--quiet", *flags, "--port", f"127.0.0.1:{port}", "posix", root],
        ROOT_ACCESS_KEY=KEY,
        ROOT_SECRET_KEY=SECRET,
    ) as address:
        yield address


@pytest.fixture
def s3(monkeypatch, tmp_path_factory):
    """Yield an empty S3Bucket, and replace the user's AWS settings with the emulator's endpoint and credentials."""
    root = tmp_path_factory.mktemp("s3")
    with versitygw(root) as address:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{address}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
        monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield S3Bucket(address, root)


@pytest.fixture
def gs(monkeypatch):
    """Yield the URL of an empty bucket on the Google Cloud Storage emulator, fake-gcs-server."""
    command = [
        find_emulator("fake-gcs-server"),
        "-scheme",
        "http",
        "-host",
        "127.0.0.1",
        "-backend",
        "memory",
        "-log-level",
        "error",
        "-port",
    ]
    with run_server(lambda port: [*command, str(port)]) as address:
        request(address, "POST", "/storage/v1/b", json.dumps({"name": "bucket"}), {"Content-Type": "application/json"})
        monkeypatch.setenv("STORAGE_EMULATOR_HOST", f"http://{address}")
        yield "gs://bucket"


@pytest.fixture
def az(monkeypatch):
    """Yield the URL of an empty container on the Azure Storage emulator, Azurite."""
    command = [
        find_emulator("azurite-blob"),
        "--blobHost",
        "127.0.0.1",
        "--disableTelemetry",
        "--inMemoryPersistence",
        "--silent",
        "--blobPort",
    ]
    key = base64.b64encode(SECRET.encode()).decode()
    with run_server(lambda port: [*command, str(port)], AZURITE_ACCOUNTS=f"tests:{key}") as address:
        token = {
            "sp": "c",
            "ss": "b",
            "srt": "c",
            "se": "2100-01-01T00:00:00Z",
            "sv": "2019-12-12",
        }  # an account SAS token
        signed = "tests\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n".format(**token)
        token["sig"] = base64.b64encode(hmac.digest(SECRET.encode(), signed.encode(), "sha256"))
        request(address, "PUT", f"/tests/bucket?restype=container&{urlencode(token)}")
        monkeypatch.setenv(
            "AZURE_STORAGE_CONNECTION_STRING", f"AccountName=tests;AccountKey={key};BlobEndpoint=http://{address}/tests"
        )
        yield "az://bucket"
