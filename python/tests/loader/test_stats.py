"""Loader.stats() reports the stage that a test has slowed down as the bottleneck.

The delays use the CPU instead of sleeping, so that a busy machine slows all stages equally.
"""

import http.server
import threading

import numpy
import pytest

import shardfeed
from shardfeed import Loader


def burn_cpu(value=None):
    sum(range(3_000_000))
    return value


def collect_stats(data, size, work=lambda: None, **options):
    """Iterate over a new Loader for one epoch, calling work() after each batch, and return its stats."""
    loader = Loader(data, size, as_="numpy", **options)
    for _ in loader:
        work()
    assert loader.stats()["batches"] == len(loader)
    return loader.stats()


@pytest.mark.parametrize(
    "options", [dict(transform=burn_cpu), dict(collate_rows=burn_cpu, num_workers=0), dict(collate_fn=burn_cpu)]
)
def test_slow_user_code_is_reported_as_bottleneck(table, options):
    got = collect_stats(table(10), 2, **options)
    assert got["bottleneck"] == "user code" and "num_workers" in str(got) and got["wait_share"] > 0.5


def test_slow_consumer_spends_little_time_waiting(table):
    assert collect_stats(table(20), 1, burn_cpu)["wait_share"] < 0.5


def test_gathering_wide_rows_is_reported_as_bottleneck(tmp_path):
    shardfeed.write(tmp_path / "wide", {"x": numpy.zeros((64, 1 << 18), "uint8")})
    assert collect_stats(tmp_path / "wide", 16)["bottleneck"] == "gather"


@pytest.mark.parametrize("transform", [None, dict])
def test_image_decoding_is_reported_as_bottleneck(tmp_path, transform):
    image = pytest.importorskip("PIL.Image").new("RGB", (3000, 3000))
    for i in range(12):
        image.save(tmp_path / f"{i}.jpg")
    assert collect_stats(tmp_path, 2, image_size=256, transform=transform)["bottleneck"] == "decode"


def test_slow_download_is_reported_as_bottleneck(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path))
    content = b'{"a": 1, "text": "%s"}\n' % (b"x" * 1000) * 1000

    class SlowHandler(http.server.BaseHTTPRequestHandler):
        """Serves the file slowly, with support for range requests.

        Without ranges, format detection would download the whole file, and stats() doesn't count that time.
        """

        def do_HEAD(self):
            first, last = map(
                int, self.headers.get("Range", f"bytes=0-{len(content) - 1}").removeprefix("bytes=").split("-")
            )
            self.send_response(206 if "Range" in self.headers else 200)
            self.send_header("Content-Range", f"bytes {first}-{last}/{len(content)}")
            self.send_header("Content-Length", last + 1 - first)
            self.end_headers()
            return content[first : last + 1]

        def do_GET(self):
            for _ in range(8):
                burn_cpu()
            self.wfile.write(self.do_HEAD())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), SlowHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        got = collect_stats(f"http://127.0.0.1:{server.server_port}/a.jsonl", 500)
        server.shutdown()
    assert got["bottleneck"] == "download" and "SHARDFEED_CACHE_SIZE" in got["advice"]
