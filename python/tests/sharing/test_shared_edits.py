"""An edit to a shared container raises or warns if it would be lost, and is silent otherwise."""

import functools
import operator
import random
import sys
import warnings
import weakref

import numpy
import pytest
from shared_rows import Box, chats

import shardfeed
from shardfeed import shared
from warned import does_not_warn, warns_once


def clear_first_turn(row):
    row["turns"][0]["text"] = ""
    return row


def test_mutating_shared_container_raises():
    for container in shared([1, 2]), shared({0: 1, 1: 2}):
        for change in random.shuffle, lambda items: operator.delitem(items, 0):
            with pytest.raises(TypeError, match="read-only"):
                change(container)


@pytest.mark.parametrize(
    "iterate",
    [
        shared,
        lambda rows: shared({"train": next(rows), "test": next(rows)}).values(),
        lambda rows: shared(rows)[50:],
        lambda rows: shared(dict(enumerate(rows))).values(),
        lambda rows: pytest.importorskip("tqdm").tqdm(shared(rows)),
    ],
)
def test_editing_shared_items_in_loop_warns_once(iterate):
    with warns_once("the change is lost"):
        for row in iterate(chats(100)):
            clear_first_turn(row)


def test_editing_by_index_warns_after_read_only_loop():
    rows = shared(chats(30))
    with does_not_warn():
        assert sum(len(row["turns"]) for row in rows) == 120
    with warns_once("the change is lost"):
        for index in range(len(rows)):
            rows[index]["id"] += 1


def test_editing_only_second_half_of_shared_list_warns():
    with warns_once("the change is lost"):
        for row in shared(chats(1000)):
            if row["id"] > 500:
                clear_first_turn(row)


@pytest.mark.parametrize(
    "item, edit",
    [(Box("cat", []), lambda box: setattr(box, "label", "dog")), ((numpy.ones(2), 1), lambda pair: pair[0].fill(0))],
)
def test_editing_shared_objects_and_arrays_warns(item, edit):
    with warns_once("the change is lost"):
        for each in shared([item] * 3):
            edit(each)


def test_editing_does_not_warn_if_edited_item_is_kept():
    rows = shared(chats(100))
    expected = list(map(clear_first_turn, chats(100)))
    with does_not_warn():
        assert [clear_first_turn(row) for row in rows] == expected
        assert shared(clear_first_turn(row) for row in rows) == expected
        assert [row.update(id=0) or dict(row) for row in rows] == [{**row, "id": 0} for row in chats(100)]
        assert [clear_first_turn(row)["turns"] for row in rows] == [row["turns"] for row in expected]


def test_cached_property_does_not_count_as_mutation():
    class BoxWithCachedSize(Box):
        size = functools.cached_property(lambda self: len(self.corners))

    with does_not_warn():
        assert sum(box.size for box in shared([BoxWithCachedSize("cat", [1])] * 9)) == 9


def test_editing_shared_items_in_dataset_does_not_warn():
    class EditingDataset:
        rows = shared(chats(100))

        def __getitem__(self, index):
            return clear_first_turn(self.rows[index])["id"]

        def __iter__(self):
            for row in self.rows:
                yield clear_first_turn(row)["id"]

    with does_not_warn():
        assert [EditingDataset()[index] for index in range(100)] == list(EditingDataset()) == list(range(100))


def test_editing_shared_items_in_collate_fn_does_not_warn():
    def collate(rows):
        return [clear_first_turn(row)["id"] for row in rows]

    torch = pytest.importorskip("torch")
    for kind in torch.utils.data.DataLoader, shardfeed.DataLoader, shardfeed.Loader:
        with does_not_warn():
            batches = kind(shared(chats(9)), 1, shuffle=False, num_workers=0, collate_fn=collate)
            assert list(batches) == [[row] for row in range(9)]


def test_items_with_nondeterministic_pickles_do_not_warn():
    weight = pytest.importorskip("torch").ones(1, requires_grad=True)
    with does_not_warn():
        assert sum(row["weight"].item() for row in shared([{"weight": weight}] * 9)) == 9


def test_editing_odd_items_of_dict_warns_after_read_only_loop():
    rows = shared(dict(enumerate(chats(30))))
    assert len(list(rows.values())) == 30
    with warns_once("the change is lost"):
        for key in rows:
            if key % 2:
                clear_first_turn(rows[key])


class SharedChats:
    """A Dataset whose samples are read(rows, index)."""

    def __init__(self, read, length=64):
        self.rows = shared(chats(length))
        self.read = read

    def __len__(self):
        return len(self.rows)

    def __getitem__(self, index):
        return self.read(self.rows, index)


def assign_and_reread(rows, index):
    if rows[index]["id"] >= 0:
        rows[index]["id"] = -1 - rows[index]["id"]
    return rows[index]["id"]


def edit_variable_and_reread(rows, index):
    row = clear_first_turn(rows[index])
    return row, rows[index]


def edit_part_and_reread_later(rows, index):
    turns = rows[index]["turns"]
    others = rows[index], rows[index - 1]
    turns.pop()
    return others, rows[index]


@pytest.mark.parametrize("read", [assign_and_reread, edit_variable_and_reread, edit_part_and_reread_later])
@pytest.mark.parametrize("first_edited, length", [(0, 2), (20, 24), (1000, 4000)])
def test_rereading_edited_item_in_getitem_warns_once(read, first_edited, length):
    dataset = SharedChats(lambda rows, i: read(rows, i) if i >= first_edited else (rows[i], rows[i]), length)
    assert len(list(dataset.rows)) == length
    with warns_once("Read the item once, into a variable"):
        for index in range(length):
            dataset[index]


def test_rereading_edited_item_in_base_class_warns():
    class EditedChats(SharedChats):
        def __getitem__(self, index):
            clear_first_turn(self.rows[index])
            return super().__getitem__(index)

    with warns_once("read that item again"):
        EditedChats(operator.getitem)[3]


def test_rereading_edited_item_warns_in_worker():
    def count_warnings(rows, index):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            assign_and_reread(rows, index)
        return sum("read that item again" in str(each.message) for each in caught)

    pytest.importorskip("torch")
    loader = shardfeed.DataLoader(SharedChats(count_warnings), 8, num_workers=1, collate_fn=sum)
    assert sum(loader.batches(0, 8, seed=0)) == 1


@pytest.mark.parametrize(
    "read",
    [
        lambda rows, index: clear_first_turn(rows[index]),
        lambda rows, index: (rows[index], clear_first_turn(rows[index])),
        lambda rows, index: (clear_first_turn(rows[index]), rows[index - 1]),
        lambda rows, index: (dict(rows[index]).pop("id"), rows[index]),
    ],
)
def test_reading_edited_item_in_next_call_does_not_warn(read):
    dataset = SharedChats(read)
    two_views = SharedChats(lambda _, index: (dataset[index], dataset[index]))
    with does_not_warn():
        assert all(first == second for first, second in two_views)


def test_retrying_failed_getitem_does_not_warn():
    dataset = SharedChats(lambda rows, index: clear_first_turn(rows[index])["missing"])
    failures = []  # their tracebacks keep the frames of the earlier calls alive
    with does_not_warn():
        for _ in range(3):
            with pytest.raises(KeyError) as failure:
                dataset[0]
            failures.append(failure)


def test_sampled_item_is_freed_when_getitem_returns():
    dataset = SharedChats(lambda rows, index: weakref.ref(rows[index].setdefault("image", numpy.ones(1))))
    assert dataset[0]() is None


def test_debugger_still_traces_getitem():
    events = []

    def trace(frame, event, _):
        if frame.f_code is SharedChats.__getitem__.__code__:
            events.append(event)
        return trace

    dataset, previous = SharedChats(operator.getitem), sys.gettrace()
    sys.settrace(trace)
    try:
        dataset[0]
    finally:
        sys.settrace(previous)
    assert events == ["call", "line", "return"]
