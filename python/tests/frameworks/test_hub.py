"""Tests of reading a Parquet dataset from a fake Hugging Face Hub on the loopback interface.

The fake is internal/testsupport/hubtest. It supports TLS, HTTP/2, CDN redirects, and 429 responses with a
RateLimit header.
"""

import collections
import importlib.util
import json
import os
import pathlib
import shutil
import subprocess
import sys

import pytest

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")

FILES = [f"data/train-{i:05}-of-00004.parquet" for i in range(4)]
ROWS = 240  # rows per file, in 12 row groups
URL = "hf://datasets/user/set"


def skip_unless_installed(module):
    """Return a mark that skips the test if `module` is not installed, avoiding a slow import."""
    return pytest.mark.skipif(importlib.util.find_spec(module) is None, reason=f"needs {module}")


class FakeHub:
    def __init__(self, server, folder):
        self.server, self.folder = server, folder
        self.about = json.loads(server.stdout.readline())
        certificate = folder / "certificate.pem"
        certificate.write_text(self.about["certificate"])
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("HF_")}
        self.env.update(
            HF_ENDPOINT=self.about["url"],
            HF_TOKEN=self.about["token"],
            HF_HOME=str(folder / "home"),
            HF_HUB_DISABLE_TELEMETRY="1",
            SSL_CERT_FILE=str(certificate),
            REQUESTS_CA_BUNDLE=str(certificate),
            NO_PROXY="*",
            SHARDFEED_CACHE=str(folder / "cache"),
        )

    def requests(self):
        print(file=self.server.stdin, flush=True)
        return json.loads(self.server.stdout.readline()) or []

    def run(self, *args, status=0, **env):
        done = subprocess.run(
            args, env={**self.env, **env}, cwd=self.folder, capture_output=True, text=True, timeout=240, check=False
        )
        assert done.returncode == status, done.stderr
        return done

    def python(self, source):
        (self.folder / "script.py").write_text(source)
        return self.run(sys.executable, "script.py")


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    if not shutil.which("go"):
        pytest.skip("needs Go, to build the stand-in for the Hub")
    path = tmp_path_factory.mktemp("hub") / "serve"
    root = pathlib.Path(__file__).resolve().parents[3]
    subprocess.run(["go", "build", "-o", path, "./internal/testsupport/hubtest/testdata/serve"], cwd=root, check=True)
    return path


@pytest.fixture
def hub(program, tmp_path):
    files = tmp_path / "set"
    (files / "data").mkdir(parents=True)
    (files / "README.md").write_text("# Numbers\n")
    for i, name in enumerate(FILES):
        rows = pyarrow.table({"id": range(i * ROWS, (i + 1) * ROWS)})
        parquet.write_table(rows, files / name, row_group_size=20)
    with subprocess.Popen([program, files], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        yield FakeHub(server, tmp_path)


CLIENT = """
import os
import huggingface_hub as hub
from huggingface_hub.utils import build_hf_headers, http_backoff

# Not every call of the client waits for a rate limit, but this one does.
http_backoff("GET", os.environ["HF_ENDPOINT"] + "/api/datasets/user/set", headers=build_hf_headers())
commit = hub.dataset_info("user/set", revision="main", expand=["sha"]).sha
for entry in hub.list_repo_tree("user/set", repo_type="dataset", revision=commit, recursive=True):
    if isinstance(entry, hub.hf_api.RepoFile):
        hub.hf_hub_download("user/set", entry.path, repo_type="dataset", revision=commit, local_dir="copy")
"""


@skip_unless_installed("huggingface_hub")
def test_official_client_can_download_from_fake_hub(hub):
    assert "Rate limited" in hub.python(CLIENT).stderr  # the client parsed the RateLimit header
    for name in [*FILES, "README.md"]:
        assert (hub.folder / "copy" / name).read_bytes() == (hub.folder / "set" / name).read_bytes()


@skip_unless_installed("huggingface_hub")
def test_official_client_refreshes_expired_token(hub, command):
    home = hub.folder / "home"
    home.mkdir()
    (home / "token").write_text("hf_expired")
    (home / "stored_tokens").write_text("[browser]\nhf_token = hf_expired\nrefresh_token = r\nexpires_at = 1\n")
    hub.run(command, "inspect", URL, HF_TOKEN="", PATH=os.path.dirname(sys.executable))
    assert (home / "token").read_text() == hub.about["token"]


@skip_unless_installed("lightning")
def test_two_lightning_ranks_train_on_each_row_once(hub, launch):
    printed = launch(hub.folder, "on_hub.py", variables=hub.env)
    first, second = (json.loads((hub.folder / f"seen-{rank}.json").read_text()) for rank in range(2))
    assert len(first) == len(second)
    assert sorted(first + second) == list(range(len(FILES) * ROWS))

    requests = hub.requests()
    resolves = collections.Counter((r["Client"], r["File"]) for r in requests if r["Kind"] == "resolve")
    assert len(resolves) == 2 * (len(FILES) + 1)  # the extra file is the dataset card
    assert max(resolves.values()) <= 2  # including rate-limited requests
    assert {r["Kind"] for r in requests if r["Limited"]} == {"api", "resolve"}
    assert "rate limit" in printed

    written = [path.read_bytes() for path in hub.folder.rglob("*") if path.is_file()]
    for text in written:  # these files include the log
        assert hub.about["token"].encode() not in text
        assert hub.about["signature"].encode() not in text


def test_cached_data_opens_offline(hub, command):
    inspect = [command, "inspect", "--json", "--digest"]
    assert "HF_HUB_OFFLINE" in hub.run(*inspect, URL, status=1, HF_HUB_OFFLINE="1").stderr
    assert hub.requests() == []

    want, requests = hub.run(*inspect, URL).stdout, hub.requests()
    assert hub.run(*inspect, URL, HF_HUB_OFFLINE="1").stdout == want
    assert hub.requests() == requests

    hub.server.stdin.close()
    hub.server.wait()
    down = hub.run(*inspect, URL)
    assert down.stdout == want
    assert "cached listing" in down.stderr
