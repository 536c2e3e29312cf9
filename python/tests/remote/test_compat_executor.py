"""Tests that a DataLoader with an executor, pickled by an earlier release, still builds batches on the cluster.

The fixtures were written by those releases; see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import pickle
import sys
from pathlib import Path

import pytest

pytest.importorskip("torch")
pytest.importorskip("distributed")

sys.path.append(str(Path(__file__).parents[1] / "compat"))
import remote_helpers
from dask_cluster import Cluster
from test_compat import RELEASES, since
from test_compat_pickles import PLACEHOLDER_ADDRESS, as_pickled

cluster = remote_helpers.cluster


@pytest.mark.parametrize("release", since("58873604"))
def test_pickle_keeps_its_executor(cluster: Cluster, release: str) -> None:
    pickled, want = pickle.loads((RELEASES[release] / "python.pickle").read_bytes())["executor"]
    cluster.add()
    with pickle.loads(pickled.replace(as_pickled(PLACEHOLDER_ADDRESS), as_pickled(cluster.address))) as loader:
        assert [batch.tolist() for batch in loader] == want
        assert loader.stats()["executor"]["bytes_received"] > 0
