"""The states that earlier releases saved keep resuming.

The tests use only public interfaces.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import hashlib
import itertools
import json
import pathlib
import sys
import tempfile

import pytest
from compat_data import DATA

import shardfeed

FIXTURES = pathlib.Path(__file__).parents[3] / "internal/compat/testdata"
LATER_RELEASES = (
    "462510b 332288a 39bebf54 0c057455 71d2427d 4b2b8afc 6d25c446 58873604 930686b6 02f6dc86 500c0aa8 6d3368fa "
    "61f0fdf4e"
).split()
RELEASES = {"082d2ce": FIXTURES, **{commit: FIXTURES / commit for commit in LATER_RELEASES}}
# These releases recorded only the formats that no earlier release had stored.
PARTIAL = ["6d25c446", "58873604", "930686b6", "02f6dc86", "500c0aa8", "6d3368fa", "61f0fdf4e"]
# These releases recorded shard boundaries, and saved states for each sampling order.
WITH_ORDERS = ["082d2ce", "332288a", "39bebf54", "0c057455", "71d2427d", "4b2b8afc"]
ORDERS = {
    "default": {},
    "sequential": {"shuffle": False},
    "shuffled": {"order": "shuffled", "seed": 2**63 + 5},
    "torch": {"order": "torch", "seed": 3},
    "interleaved": {"order": "interleaved", "seed": 3},
}


def all_since(oldest):
    """Return the commit IDs of all releases, starting with oldest."""
    return list(RELEASES)[list(RELEASES).index(oldest) :]


def since(oldest):
    """Return the release oldest, followed by every later release that recorded a full set of fixtures."""
    return [release for release in all_since(oldest) if release == oldest or release not in PARTIAL]


def released(name, release):
    return [json.loads(line) for line in (RELEASES[release] / f"python-{name}.jsonl").read_text().splitlines()]


def released_case(kind, release, name):
    (case,) = (case for case in released(kind, release) if case["name"] == name)
    return case


def distinct(cases):
    """Return cases without duplicates. Different releases often record identical results."""
    return [case for i, case in enumerate(cases) if case not in cases[:i]]


def released_cases(kind, oldest, name):
    """Return the distinct results recorded for the named test case, from release oldest onward."""
    return distinct([released_case(kind, release, name) for release in since(oldest)])


def record(name, release, cases):
    (RELEASES[release] / f"python-{name}.jsonl").write_text("".join(json.dumps(case) + "\n" for case in cases))


def stored(options, release):
    """Return a Loader that reads the shard files written by the given release."""
    return shardfeed.Loader(RELEASES[release] / "shards", as_="numpy", columns=["image"], **options)


def two_passes(loader, state):
    """Load state, iterate over loader twice, and return each batch's epoch, index, padding and rows."""
    loader.load_state_dict(state)
    return [[[b.epoch, b.index, b.padded, b["image"][:, 0, 0].tolist()] for b in loader] for _ in range(2)]


@pytest.mark.parametrize("order", ORDERS)
def test_old_state_resumes_with_same_batches(order):
    cases = [case for release in WITH_ORDERS for case in released("orders", release) if case["order"] == order]
    assert cases
    for case in distinct(cases):
        loader = stored(case["options"], "082d2ce")  # every release's shards contain the same rows
        assert two_passes(loader, case["state"]) == case["passes"], case["options"]


def interleaved(data):
    return shardfeed.Loader(data, 8, order="interleaved", seed=3, rank=1, world_size=2, as_="numpy")


def rest_of_epoch(loader, state):
    """Resume from state and return the count, first 16 IDs and hash of the epoch's remaining rows."""
    loader.load_state_dict(state)
    rows = []
    for batch in loader:
        if "image" in batch:
            rows += [int.from_bytes(image.tobytes(), "little") for image in batch["image"]]
        else:
            rows += batch["id" if "id" in batch else "cls"].tolist()
    return {"count": len(rows), "first": rows[:16], "sha256": hashlib.sha256(json.dumps(rows).encode()).hexdigest()}


@pytest.mark.parametrize("name", DATA)
def test_shard_boundaries_are_unchanged(name, monkeypatch):
    """Shard boundaries match earlier releases, because saved states of the interleaved order rely on them."""
    cases = [case for release in WITH_ORDERS for case in released("boundaries", release) if case["data"] == name]
    assert len(cases) == len(WITH_ORDERS)
    # Avoid tmp_path, because pytest would keep the large files after the test.
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory() as cache:
        monkeypatch.setenv("SHARDFEED_CACHE", cache)
        data = DATA[name](pathlib.Path(folder))
        assert rest_of_epoch(interleaved(data), cases[0]["state"]) == cases[0]["rows"], "with an empty cache"
        for case in distinct(cases):
            assert rest_of_epoch(interleaved(data), case["state"]) == case["rows"], "with a filled cache"


def record_states(release):
    shapes = [{"batch_size": 6}, {"batch_size": 6, "drop_last": True}]
    for rank in range(2):
        ends = [{}, {"tail": "drop"}, {"tail": "uneven"}, {"drop_last": True}]
        shapes += [{"batch_size": 3, "rank": rank, "world_size": 2, **end} for end in ends]
    for order, shape in itertools.product(ORDERS, shapes):
        options = {**ORDERS[order], **shape}
        loader = stored(options, release)
        loader.set_epoch(1)
        during = [loader.state_dict() for _ in loader]
        states = [during[1]]
        if "tail" not in shape and shape.get("rank") != 0:
            states += [during[-1], loader.state_dict()]  # at the last batch, and after the loop
        for state in states:
            yield {
                "order": order,
                "options": options,
                "state": state,
                "passes": two_passes(stored(options, release), state),
            }


def record_boundaries():
    for name, make in DATA.items():
        with tempfile.TemporaryDirectory() as folder:
            data = make(pathlib.Path(folder))
            loader = interleaved(data)
            loader.set_epoch(1)
            next(iter(loader))
            state = loader.state_dict()
            yield {"data": name, "state": state, "rows": rest_of_epoch(interleaved(data), state)}


if __name__ == "__main__":
    release = sys.argv[1]
    if release in WITH_ORDERS:
        record("orders", release, record_states(release))
        record("boundaries", release, record_boundaries())
