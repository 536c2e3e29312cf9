"""A write that a release has left unfinished, in a folder or in a bucket, goes on with the same rows.

The releases wrote the fixtures: see internal/compat/testdata/record. If a test fails, change the code, not the fixtures.
"""

import contextlib
import os
import pathlib
import random
import shutil
import sys
import tempfile

import pytest
from stores import KEY, SECRET, S3Bucket, s3, versitygw  # noqa: F401
from test_compat import RELEASES, record, released_case, since
from test_compat_datasets import digest

import shardfeed

pytestmark = [
    pytest.mark.parametrize("release", since("332288a")),
    pytest.mark.filterwarnings("ignore"),  # another Python has other bytecode, which gives a warning
]

# ruff: noqa: F811

ROWS = 900


def transform(n):
    if os.environ.get("FAIL_AT") == str(n):
        raise OSError("the disk went away")
    return {"n": n, "tokens": [random.randrange(100)] * (n % 3)} if n % 50 == 0 else None


def write(path, part):
    shardfeed.write(path, list(range(ROWS)), transform=transform, rows_per_shard=4, num_workers=0, seed=7, part=(part, 2), resume=True)


def rows_of(path):
    data = shardfeed.Dataset(path)
    return {"rows": len(data), "sha256": digest(data.__getitems__(range(len(data))))}


def test_folder(release, tmp_path):
    shutil.copytree(RELEASES[release] / "writes/folder", tmp_path / "folder")
    write(tmp_path / "folder/out", 1)
    assert rows_of(tmp_path / "folder/out") == released_case("writes", release, "whole")["table"]
    assert os.listdir(tmp_path / "folder") == ["out"]


def test_bucket(release, s3):
    stored = RELEASES[release] / "writes/bucket"
    for path in stored.rglob("*"):
        if path.is_file():
            s3.put(path.relative_to(stored).as_posix(), path.read_bytes())
    shards = {key for key in s3.objects() if key.endswith(".arrow")}
    assert any("part-00001" in key for key in shards)
    write(f"{s3.url}/out", 1)
    assert rows_of(f"{s3.url}/out") == released_case("writes", release, "whole")["table"]
    assert shards <= set(s3.objects()), "the stored shards are kept"
    assert not s3.objects("out/.upload/")


def leave_unfinished(path):
    """Write the first part, and fail near the end of the second."""
    write(path, 0)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(OSError, match="the disk went away"):
        patch.setenv("FAIL_AT", str(ROWS - 1))
        write(path, 1)


def record_bucket(root, fixture):
    with versitygw(root) as address:
        os.environ.update(AWS_ENDPOINT_URL=f"http://{address}", AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
        os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, AWS_EC2_METADATA_DISABLED="true")
        bucket = S3Bucket(address, root)
        leave_unfinished(f"{bucket.url}/out")
    for key, content in bucket.objects().items():
        (fixture / key).parent.mkdir(parents=True, exist_ok=True)
        (fixture / key).write_bytes(content)


if __name__ == "__main__":
    release = sys.argv[1]
    fixtures = RELEASES[release] / "writes"
    (fixtures / "folder").mkdir(parents=True)
    with contextlib.chdir(fixtures / "folder"):
        leave_unfinished("out")
    with tempfile.TemporaryDirectory() as temporary:
        record_bucket(pathlib.Path(temporary), fixtures / "bucket")
        for part in range(2):
            write(f"{temporary}/whole", part)
        record("writes", release, [{"name": "whole", "table": rows_of(f"{temporary}/whole")}])
