"""An edit to a shared container raises if it is lost, warns if it may be temporary, and is silent otherwise."""

import functools
import operator
import random
import sys
import weakref

import numpy
import pytest
from shared_rows import Box, chats

import shardfeed
from shardfeed import shared
from warned import does_not_warn, warns_once


def reports_lost_edit(words="the change is lost"):
    return pytest.raises(RuntimeError, match=words)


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
def test_editing_shared_items_in_loop_raises(iterate):
    with reports_lost_edit():
        for row in iterate(chats(100)):
            clear_first_turn(row)


def test_editing_by_index_raises_after_read_only_loop():
    rows = shared(chats(30))
    with does_not_warn():
        assert sum(len(row["turns"]) for row in rows) == 120
    with reports_lost_edit():
        for index in range(len(rows)):
            rows[index]["id"] += 1


def test_editing_only_second_half_of_shared_list_raises():
    with reports_lost_edit():
        for row in shared(chats(1000)):
            if row["id"] > 500:
                clear_first_turn(row)


@pytest.mark.parametrize(
    "item, edit",
    [(Box("cat", []), lambda box: setattr(box, "label", "dog")), ((numpy.ones(2), 1), lambda pair: pair[0].fill(0))],
)
def test_editing_shared_objects_and_arrays_warns(item, edit):
    with warns_once("the change is lost"):  # the code of `edit` is unknown, and may use the result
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


def test_editing_odd_items_of_dict_raises_after_read_only_loop():
    rows = shared(dict(enumerate(chats(30))))
    assert len(list(rows.values())) == 30
    with reports_lost_edit():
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


def assign_to_variable_and_reread(rows, index):
    row = rows[index]
    text = row["turns"][0]["text"]
    row["turns"][0]["text"] = text.upper()
    return rows[index]["turns"]


def edit_and_reread_label(rows, index):
    row = rows[index]
    row["turns"] = row["turns"][:1]
    label = rows[index]["id"]
    return len(row["turns"]), label


def edit_two_views(rows, index):
    return [len(clear_first_turn(rows[index])["turns"]) for _ in range(2)]


def edit_after_keeping_alias(rows, index):
    row = rows[index]
    views = [row]
    row["id"] = -1
    return views, rows[index]


@pytest.mark.parametrize("read", [edit_variable_and_reread, edit_and_reread_label, edit_after_keeping_alias])
def test_rereading_item_whose_edited_copy_is_used_only_warns(read):
    dataset = SharedChats(read)
    with warns_once("Read the item once, into a variable"):
        assert len(list(dataset)) == 64


def test_editing_two_views_only_warns():
    with warns_once("Read the item once, into a variable"):
        assert list(SharedChats(edit_two_views)) == [[4, 4]] * 64


@pytest.mark.parametrize("read", [assign_and_reread, assign_to_variable_and_reread, edit_part_and_reread_later])
@pytest.mark.parametrize("first_edited, length", [(0, 2), (20, 24), (1000, 4000)])
def test_rereading_edited_item_in_getitem_raises(read, first_edited, length):
    dataset = SharedChats(lambda rows, i: read(rows, i) if i >= first_edited else (rows[i], rows[i]), length)
    assert len(list(dataset.rows)) == length
    with reports_lost_edit("Read the item once, into a variable"):
        for index in range(length):
            dataset[index]


def test_rereading_edited_item_in_base_class_raises():
    class EditedChats(SharedChats):
        def __getitem__(self, index):
            clear_first_turn(self.rows[index])
            return super().__getitem__(index)

    with reports_lost_edit("read that item again"):
        EditedChats(operator.getitem)[3]


@pytest.mark.parametrize("options", [{"num_workers": 0}, {"num_workers": 1}, {"num_workers": 1, "skip_bad": 64}])
@pytest.mark.parametrize("kind", ["DataLoader", "Loader"])
def test_lost_edit_stops_loader_until_item_is_read_once(kind, options):
    def read_once(rows, index):
        row = rows[index]
        row["id"] = -1 - row["id"]
        return row["id"]

    def read_all(read):
        return list(getattr(shardfeed, kind)(SharedChats(read), 64, shuffle=False, collate_fn=list, **options))

    pytest.importorskip("torch")
    with pytest.raises(RuntimeError, match=r"test_shared_edits.py, line \d+: .* Read the item once"):
        read_all(assign_and_reread)
    assert read_all(read_once) == [[-1 - index for index in range(64)]]


def test_lost_edit_succeeds_on_plain_list_that_is_shared_again():
    rows = shared(chats(9))
    with reports_lost_edit(r"list\(rows\)"):
        for row in rows:
            row["id"] = 0
    rows = list(rows)
    with does_not_warn():
        for row in rows:
            row["id"] = 0
        assert [row["id"] for row in shared(rows)] == [0] * 9


def assign_once(rows):
    rows[2]["id"] = 0


def assign_once_to_variable(rows):
    row = rows[2]
    row["id"] = 0


def delete_in_counted_loop(rows):
    for number, row in enumerate(rows):
        if "id" in row and number % 2:
            del row["id"]


def assign_in_nested_loop(rows):
    for row in rows:
        for turn in row["turns"]:
            turn["text"] = turn["text"].upper()


def append_in_loop(rows):
    for index in range(len(rows)):
        rows[index]["turns"].append(None)


@pytest.mark.parametrize(
    "edit", [assign_once, assign_once_to_variable, delete_in_counted_loop, assign_in_nested_loop, append_in_loop]
)
def test_lost_edit_raises_before_item_is_read_again(edit):
    rows = shared(chats(9))
    with reports_lost_edit():
        edit(rows)
        rows[2]


def count_after_edit(rows, sizes):
    for row in rows:
        row["turns"].pop()
        sizes.append(len(row["turns"]))


def count_in_comprehension(rows, sizes):
    sizes += [len(clear_first_turn(row)["turns"]) - 1 for row in rows]


def pop_and_count(row, sizes):
    row["turns"].pop()
    sizes.append(len(row["turns"]))


def count_in_helper(rows, sizes):
    for row in rows:
        pop_and_count(row, sizes)


def count_in_inner_loop(rows, sizes):
    for row in rows:
        for _ in range(2):
            size = len(row["turns"])
            row["turns"].pop()
        sizes.append(size)


def count_through_alias(rows, sizes):
    for row in rows:
        turns = row["turns"]
        row["turns"].pop()
        sizes.append(len(turns))


def count_in_next_pass(rows, sizes):
    row = None
    for index in range(len(rows) + 1):
        if index > 0:
            sizes.append(len(row["turns"]))
        row = rows[index % len(rows)]
        row["turns"].pop()


def count_into_other_rows(rows, sizes):
    results = [{} for _ in rows]
    for row, result in zip(rows, results):
        result["size"] = len(clear_first_turn(row)["turns"]) - 1
    sizes += [result["size"] for result in results]


@pytest.mark.parametrize(
    "count",
    [
        count_after_edit,
        count_in_comprehension,
        count_in_helper,
        count_in_inner_loop,
        count_through_alias,
        count_in_next_pass,
        count_into_other_rows,
    ],
)
def test_temporary_edit_in_loop_only_warns(count):
    rows, sizes = shared(chats(9)), []
    with warns_once("If the change is meant to be temporary"):
        count(rows, sizes)
    assert sizes == [3] * 9


def test_lost_edit_raises_after_warning_about_temporary_edit():
    rows = shared(chats(9))
    with warns_once("If the change is meant to be temporary"):
        count_after_edit(rows, [])
    with reports_lost_edit():
        append_in_loop(rows)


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
