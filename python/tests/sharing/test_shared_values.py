"""Reading a shared container returns the same results as reading the equivalent list or dict."""

import collections
import copy
import operator
import pickle
import random
import sys
from pathlib import Path

import numpy
import pytest
from shared_rows import Box, chats, private_bytes

from shardfeed import shared

# The first two keys have the same CRC-32, and -1 and -2 have the same hash.
KEYS = ["plumless", "buckeroo", -1, -2, 1, "1", b"1", ("a", 2), (("a",),), 1 << 70, "\udcff.jpg", "", numpy.int64(9)]
OTHER_LOOKUPS = [numpy.int32(1), 1.0, True, 9, numpy.str_("plumless"), ("a", numpy.int64(2)), "absent", None, []]


def random_item(rng, depth=2):
    if depth == 0 or rng.random() < 0.3:
        return rng.choice([None, True, 1, 2.5, 1 << 80, "a", b"\0", {4}, Path("a/b"), Box("cat", [1])])
    parts = [random_item(rng, depth - 1) for _ in range(rng.randrange(4))]
    return rng.choice([parts, tuple(parts), dict(enumerate(parts))])


def result_or_exception_type(function, *arguments):
    try:
        return repr(function(*arguments))
    except (LookupError, TypeError, ValueError) as error:
        return type(error)


@pytest.mark.parametrize("seed", range(30))
def test_shared_list_and_slices_behave_like_plain_list(seed):
    rng = random.Random(seed)
    plain = [random_item(rng) for _ in range(seed)]
    rows = shared(rng.choice([list, tuple, iter, lambda items: dict(enumerate(items)).values()])(plain))
    for _ in range(3):
        assert repr([len(rows), list(rows), list(reversed(rows))]) == repr([len(plain), plain, plain[::-1]])
        assert rows == plain and plain == rows and rows != [*plain, 1] and rows != tuple(plain)
        assert pickle.loads(pickle.dumps(rows)) == copy.deepcopy(rows) == plain
        for index in *range(-len(plain) - 1, len(plain) + 1), numpy.uint8(1), 1.0, "a":
            assert result_or_exception_type(operator.getitem, rows, index) == result_or_exception_type(
                operator.getitem, plain, index
            )
        item = random_item(rng)
        for method in "index", "count", "__contains__":
            assert result_or_exception_type(getattr(rows, method), item) == result_or_exception_type(
                getattr(plain, method), item
            )
        span = slice(rng.choice([None, 2, -9]), rng.choice([None, 20, -1]), rng.choice([1, 2, -1]))
        rows, plain = rows[span], plain[span]


@pytest.mark.parametrize("seed", range(len(KEYS) + 1))
def test_shared_dict_behaves_like_plain_dict(seed):
    rng = random.Random(seed)
    plain = {key: random_item(rng) for key in rng.sample(KEYS, seed)}
    for table in shared(plain), pickle.loads(pickle.dumps(shared(plain))):
        assert repr(list(table.items())) == repr(list(plain.items()))
        assert table == plain and repr(list(reversed(table))) == repr(list(reversed(plain)))
        for key in KEYS + OTHER_LOOKUPS:
            for method in "__getitem__", "get", "__contains__":
                assert result_or_exception_type(getattr(table, method), key) == result_or_exception_type(
                    getattr(plain, method), key
                )


def test_item_types_are_preserved_including_local_classes():
    torch = pytest.importorskip("torch")
    plain = [collections.namedtuple("Local", "file")("a.wav"), numpy.float16(2), float("nan"), torch.tensor(3)]
    plain += [numpy.arange(6, dtype="int16").reshape(2, 3).T, torch.ones(2, dtype=torch.bfloat16)]
    assert [(type(item), repr(item)) for item in shared(plain)] == [(type(item), repr(item)) for item in plain]


def test_each_read_returns_a_writable_copy():
    plain = [numpy.zeros(300_000), numpy.frombuffer(bytes(8))]
    rows = shared(plain)
    plain[0] += 5
    copies = [*rows, *rows]
    for array in copies:
        array += 1
    assert [array[-1] for array in copies] == [1, 1, 1, 1]


def test_pickle_format_of_shared_containers_is_stable():
    for plain, stored in [
        ([7], b"cshardfeed\nshared\np0\n((lp1\nI7\natp2\nRp3\n."),
        ({1: 7}, b"cshardfeed\nshared\np0\n((dp1\nI1\nI7\nstp2\nRp3\n."),
    ]:
        assert pickle.dumps(shared(plain), 0) == stored
        assert pickle.loads(stored) == plain


@pytest.mark.parametrize(
    "items, message",
    [
        ("train.json", "but got str"),
        ({"a"}, "sorted"),
        (collections.defaultdict(list), r"dict\(items\)"),
        ({(1, None): 1}, r"the key \(1, None\)"),
        ([*chats(1234), sys.stdout], "item 1234"),
        ({"fine": 1, "log": sys.stdout}, "item 'log'"),
    ],
)
def test_invalid_input_raises_without_leaking_resources(items, message, left):
    with pytest.raises(TypeError, match=message):
        shared(items)
    assert not left()


def test_generator_exception_propagates_unchanged():
    with pytest.raises(ZeroDivisionError):
        shared(1 / number for number in (1, 0))


def test_generator_input_is_not_buffered_or_leaked(left):
    def rows():
        before = private_bytes()
        yield from chats(20_000)
        yield private_bytes() - before

    assert shared(rows())[-1] < 8 << 20
    assert not left()


def test_running_out_of_memory_raises(monkeypatch):
    monkeypatch.setattr("shardfeed._sharing.blocks.free_bytes", lambda: 0)
    with pytest.raises(MemoryError, match="same large object"):
        shared([bytes(1 << 20)] * 100)


def test_tensor_view_is_stored_without_its_base_storage():
    table = pytest.importorskip("torch").ones(1000, 4)
    assert shared([table[0]])[0].untyped_storage().nbytes() == 16


def test_nested_shared_container_is_kept_by_reference():
    train = shared([1, 2])
    assert shared({"train": train})["train"] is train
