"""States of v0.13.0, the first release that stored a fingerprint of the data, resume only on the same data.

The fixtures were written by that release: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import sys
import tempfile
from pathlib import Path

import pytest
from test_compat import record, released_case
from test_compat_unmarked import CASES, LOADERS, record_case, resume, write_data

pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")

RELEASE = "61f0fdf4e"


@pytest.mark.parametrize("name, steps", CASES)
def test_state_with_fingerprint_resumes(name: str, steps: int | None, tmp_path: Path) -> None:
    case = released_case("fingerprints", RELEASE, [name, steps])
    assert resume(name, write_data(tmp_path), case["state"]) == case["batches"]


@pytest.mark.parametrize("name", [name for name in LOADERS if name != "loader-of-paths"])
def test_state_with_fingerprint_rejects_other_files(name: str, tmp_path: Path) -> None:
    """One file gets another name and other values, but the number of rows stays the same.

    A Loader stores no fingerprint of a custom Dataset, so that case is omitted.
    """
    folder = write_data(tmp_path)
    edited = (folder / "05.jsonl").rename(folder / "05-edited.jsonl")
    edited.write_bytes(edited.read_bytes().replace(b".25", b".125"))
    with pytest.raises(ValueError, match="the sizes of the files differ|05.jsonl is missing|has different file names"):
        resume(name, folder, released_case("fingerprints", RELEASE, [name, 2])["state"])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        data = write_data(Path(temporary))
        record("fingerprints", sys.argv[1], [record_case(name, steps, data) for name, steps in CASES])
