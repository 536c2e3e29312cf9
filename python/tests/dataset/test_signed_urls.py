"""Tests that the command-line tool and Loader never print or store the credentials in a URL."""

import functools
import http.server
import subprocess
import threading

import numpy
import pytest

from shardfeed import Loader

SECRET = "hush-hush"


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *args):
        pass


@pytest.fixture
def url(tmp_path, monkeypatch):
    """Yield a function that returns a file's signed URL. On teardown, check that no file contains the secret."""
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    numpy.save("image.npy", numpy.zeros((40, 8, 8), "uint8"))
    numpy.save("label.npy", numpy.arange(40) % 4)
    (tmp_path / "bad.jsonl").write_text('{"a": 1}\n{')
    with http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), functools.partial(QuietHandler, directory=tmp_path)
    ) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield lambda name: f"http://me:{SECRET}@127.0.0.1:{server.server_port}/{name}?sig={SECRET}"
        server.shutdown()
    assert [path for path in tmp_path.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes()] == []


@pytest.mark.parametrize("name", ["{image,label}.npy", "bad.jsonl", "missing.csv"])
@pytest.mark.parametrize(
    "args",
    [
        "inspect --json",
        "verify",
        "verify --json",
        "convert --out out",
        "sample --data",
        "train --steps 1 --global-batch 4 --checkpoint run --data",
    ],
)
def test_commands_do_not_leak_url_credentials(command, url, args, name):
    done = subprocess.run([command, *args.split(), url(name)], capture_output=True, text=True, check=False)
    assert done.returncode == (0 if name.endswith(".npy") else 1), done.stderr
    assert SECRET not in done.stdout + done.stderr


def test_loader_does_not_leak_url_credentials(url, capfd):
    loader = Loader(url("{image,label}.npy"), batch_size=4)
    assert sorted(next(iter(loader))) == ["image", "label"]
    with pytest.raises((OSError, ValueError, RuntimeError), match="missing") as error:
        Loader(url("missing.csv"), batch_size=4)
    assert SECRET not in str([loader, loader.state_dict(), error.value, capfd.readouterr()])
