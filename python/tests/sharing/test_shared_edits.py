"""An edit to a shared container raises or warns if it would be lost, and is silent otherwise."""

import functools
import operator
import random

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
