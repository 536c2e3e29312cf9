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


def edited(row):
    row["turns"][0]["text"] = ""
    return row


def test_assigning_to_a_container_raises():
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
def test_loop_that_edits_items_warns_once(iterate):
    with warns_once("the change is lost"):
        for row in iterate(chats(100)):
            edited(row)


def test_editing_by_index_warns_after_a_loop_that_only_reads():
    rows = shared(chats(30))
    with does_not_warn():
        assert sum(len(row["turns"]) for row in rows) == 120
    with warns_once("the change is lost"):
        for index in range(len(rows)):
            rows[index]["id"] += 1


def test_editing_only_later_items_warns():
    with warns_once("the change is lost"):
        for row in shared(chats(1000)):
            if row["id"] > 500:
                edited(row)


@pytest.mark.parametrize(
    "item, edit",
    [(Box("cat", []), lambda box: setattr(box, "label", "dog")), ((numpy.ones(2), 1), lambda pair: pair[0].fill(0))],
)
def test_editing_objects_and_arrays_warns(item, edit):
    with warns_once("the change is lost"):
        for each in shared([item] * 3):
            edit(each)


def test_edits_that_the_program_keeps_are_quiet():
    rows = shared(chats(100))
    expected = list(map(edited, chats(100)))
    with does_not_warn():
        assert [edited(row) for row in rows] == expected
        assert shared(edited(row) for row in rows) == expected
        assert [row.update(id=0) or dict(row) for row in rows] == [{**row, "id": 0} for row in chats(100)]
        assert [edited(row)["turns"] for row in rows] == [row["turns"] for row in expected]


def test_cached_property_is_no_edit():
    class Measured(Box):
        size = functools.cached_property(lambda self: len(self.corners))

    with does_not_warn():
        assert sum(box.size for box in shared([Measured("cat", [1])] * 9)) == 9


def test_edits_in_a_dataset_are_quiet():
    class Editing:
        rows = shared(chats(100))

        def __getitem__(self, index):
            return edited(self.rows[index])["id"]

        def __iter__(self):
            for row in self.rows:
                yield edited(row)["id"]

    with does_not_warn():
        assert [Editing()[index] for index in range(100)] == list(Editing()) == list(range(100))


def test_edits_in_a_collator_are_quiet_without_workers():
    def collate(rows):
        return [edited(row)["id"] for row in rows]

    torch = pytest.importorskip("torch")
    for kind in torch.utils.data.DataLoader, shardfeed.DataLoader, shardfeed.Loader:
        with does_not_warn():
            batches = kind(shared(chats(9)), 1, shuffle=False, num_workers=0, collate_fn=collate)
            assert list(batches) == [[row] for row in range(9)]


def test_reading_items_whose_pickles_vary_is_quiet():
    weight = pytest.importorskip("torch").ones(1, requires_grad=True)
    with does_not_warn():
        assert sum(row["weight"].item() for row in shared([{"weight": weight}] * 9)) == 9
