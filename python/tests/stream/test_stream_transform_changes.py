"""Tests for a Stream whose transform the program changes between two iterations."""

import json
import random
from itertools import islice

import pytest

from shardfeed import Loader, Stream, consumed

ROWS = 200
FACTOR = 1.0
WORKERS = [{"num_workers": 0}, {"num_workers": 1}, {"num_workers": 1, "persistent_workers": False}]


@pytest.fixture(scope="module")
def corpus(tmp_path_factory):
    folder = tmp_path_factory.mktemp("corpus")
    for file in range(2):
        ids = range(file * ROWS // 2, (file + 1) * ROWS // 2)
        (folder / f"{file}.jsonl").write_text("".join(json.dumps({"id": i}) + "\n" for i in ids))
    return folder


class Tag:
    def __init__(self, tag):
        self.tag = tag
        self.note = ""

    def __call__(self, row):
        return {"id": row["id"], "tag": self.tag}


def tag_with_global(row):
    return {"id": row["id"], "tag": FACTOR}


def make_loader(corpus, transform, length=40, **options):
    return Loader(Stream(corpus, transform, length, lanes=2, window=50), 4, as_="numpy", **options)


def column(batches, name):
    return [value for batch in batches for value in batch[name].tolist()]


@pytest.mark.parametrize("options", WORKERS)
def test_changed_attribute_applies_from_first_row_of_next_epoch(corpus, options):
    transform = Tag(0.0)
    loader, unchanged = make_loader(corpus, transform, **options), make_loader(corpus, Tag(0.0), num_workers=0)
    for epoch in range(3):
        transform.tag = float(epoch)
        batches = list(loader)
        assert column(batches, "tag") == [epoch] * 40
        assert column(batches, "id") == column(unchanged, "id")
    assert consumed([loader.state_dict()]) == consumed([unchanged.state_dict()])


@pytest.mark.parametrize("workers", [0, 1])
def test_changed_global_applies_to_next_iteration_over_endless_stream(corpus, workers, monkeypatch):
    loader = make_loader(corpus, tag_with_global, None, num_workers=workers, accumulation=2)
    first = list(islice(loader, 3))
    monkeypatch.setitem(globals(), "FACTOR", 2.0)
    second = list(islice(loader, 3))
    assert column(first + second, "tag") == [1] * 12 + [2] * 12
    unchanged = make_loader(corpus, tag_with_global, None, num_workers=0, accumulation=2)
    assert column(first + second, "id") == column(islice(unchanged, 6), "id")


def test_epoch_that_is_read_again_uses_changed_transform(corpus):
    transform = Tag(0)
    loader = make_loader(corpus, transform, num_workers=1)
    for transform.tag in range(3):
        assert column(loader.epoch(0), "tag") == [transform.tag] * 40


@pytest.mark.parametrize("workers", [0, 1])
def test_change_to_rows_of_current_window_needs_allow_changes(corpus, workers):
    transform = Tag(0)
    loader = make_loader(corpus, transform, num_workers=workers)
    list(loader)
    transform.tag = 1
    with pytest.raises(ValueError, match="has changed.*allow_changes"):
        list(loader)


@pytest.mark.filterwarnings("ignore:.*produces different rows")
@pytest.mark.parametrize("world_size", [1, 2])
@pytest.mark.parametrize("accumulation", [1, 3])
def test_allowed_change_repeats_no_row(corpus, world_size, accumulation):
    ids = []
    for rank in range(world_size):
        transform = Tag(0)
        options = {"rank": rank, "world_size": world_size, "accumulation": accumulation}
        loader = make_loader(corpus, transform, None, num_workers=1, allow_changes=True, **options)
        for transform.tag in range(3):
            batches = list(islice(loader, 6))
            assert column(batches, "tag") == [transform.tag] * 24
            ids += column(batches, "id")
    assert len(set(ids)) == len(ids)


@pytest.mark.parametrize("resumes", [False, True])
def test_change_within_optimizer_step_is_an_error_until_it_is_undone(corpus, resumes):
    transform = Tag(0)
    options = {"num_workers": 0, "allow_changes": True, "accumulation": 3}
    loader = make_loader(corpus, transform, None, **options)
    ids = column(islice(loader, 5), "id")
    transform.tag = 1
    if resumes:
        state, loader = loader.state_dict(), make_loader(corpus, transform, None, **options)
        loader.load_state_dict(state)
    with pytest.raises(ValueError, match="cannot change in the middle of an optimizer step"):
        next(iter(loader))
    transform.tag = 0
    ids += column(islice(loader, 4), "id")
    assert ids == column(islice(make_loader(corpus, Tag(0), None, **options), 9), "id")


def test_lanes_keep_their_number_within_optimizer_step(corpus):
    options = {"num_workers": 0, "allow_changes": True, "accumulation": 3}
    loader = make_loader(corpus, None, None, **options)
    list(islice(loader, 4))
    resumed = Loader(Stream(corpus, lanes=1, window=50), 4, as_="numpy", **options)
    with pytest.warns(UserWarning, match="continues to use the 2 stream lanes.*end of an optimizer step"):
        resumed.load_state_dict(loader.state_dict())
        ids = column(islice(resumed, 8), "id")
    assert ids == column(islice(loader, 8), "id")


@pytest.mark.filterwarnings("ignore:.*produces different rows")
@pytest.mark.parametrize("batches", [1, 2, 4])
def test_changed_stream_resumes_within_later_optimizer_step(corpus, batches):
    transform = Tag(0)
    options = {"num_workers": 0, "allow_changes": True, "accumulation": 3}
    loader, resumed = (make_loader(corpus, transform, None, **options) for _ in range(2))
    list(islice(loader, 6))
    transform.tag = 1
    list(islice(loader, batches))
    resumed.load_state_dict(loader.state_dict())
    assert column(islice(resumed, 9), "id") == column(islice(loader, 9), "id")


def test_change_that_affects_no_row_keeps_the_rows(corpus):
    transform = Tag(0)
    loader, unchanged = make_loader(corpus, transform, num_workers=1), make_loader(corpus, Tag(0), num_workers=0)
    for transform.note in "abc":
        assert column(loader, "id") == column(unchanged, "id")


class Counting(Tag):
    calls = 0

    def __call__(self, row):
        self.calls += 1
        return super().__call__(row)


class Caching(Tag):
    def __init__(self, tag):
        super().__init__(tag)
        self.cache = {}

    def __call__(self, row):
        return self.cache.setdefault(row["id"], super().__call__(row))


class LazyModel(Tag):
    model = None

    def __call__(self, row):
        if self.model is None:
            vars(self).update(model=Tag(self.tag))  # an assignment that does not show in the source
        return self.model(row)


class Tokenizing:
    """Calls a fast tokenizer, which stores the truncation and padding of its latest call."""

    def __init__(self, tag):
        tokenizers, transformers = map(pytest.importorskip, ["tokenizers", "transformers"])
        model = tokenizers.Tokenizer(tokenizers.models.WordLevel({"a": 0}, unk_token="a"))
        self.tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=model, pad_token="a")

    def __call__(self, row):
        return {"ids": self.tokenizer("a", truncation=True, padding="max_length", max_length=2)["input_ids"]}


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("kind", [Tag, Counting, Caching, LazyModel, Tokenizing])
@pytest.mark.parametrize("workers", [0, 1])
def test_transform_that_only_changes_itself_keeps_the_reader_process(corpus, kind, workers):
    loader = make_loader(corpus, kind(0), num_workers=workers)
    list(loader)
    process = loader._feed.process
    list(loader)
    list(islice(loader, 2))
    list(loader)
    assert loader._feed.process is process


@pytest.mark.parametrize("limit", [10, 3, 1])
def test_change_applies_if_previous_iterator_was_not_exhausted(corpus, limit):
    transform = Tag(0)
    loader = make_loader(corpus, transform, num_workers=0, allow_changes=True)
    with pytest.warns(UserWarning, match="produces different rows"):
        for transform.tag in range(3):
            iterator = iter(loader)  # this closes the previous one
            assert column(islice(iterator, limit), "tag") == [transform.tag] * 4 * limit


def test_change_applies_if_previous_iterator_is_closed_later(corpus):
    transform = Tag(0)
    loader = make_loader(corpus, transform, num_workers=0, allow_changes=True)
    with pytest.warns(UserWarning, match="no read position was saved"):
        for transform.tag in range(3):
            iterator = loader.epoch(transform.tag)
            assert column(islice(iterator, 3), "tag") == [transform.tag] * 12
        transform.tag = 3
        del iterator
        assert column(islice(loader.epoch(3), 3), "tag") == [3] * 12


@pytest.mark.parametrize("steps, changed_at", [(8, 5), (40, 25), (45, 40)])
def test_without_workers_training_loop_may_change_transform_once(corpus, steps, changed_at):
    transform = Tag(0)
    with Loader(Stream(corpus, transform, 45, lanes=2, window=50), 1, as_="numpy", num_workers=0) as loader:
        processes = set()
        for _ in range(3):
            iterator = iter(loader)
            for step, _ in enumerate(islice(iterator, steps)):
                transform.tag += step == changed_at
            processes.add(loader._feed.process)
        assert transform.tag == 3 and len(processes) == 1


@pytest.mark.parametrize("limit", [None, 10, 4])
@pytest.mark.parametrize("keeps_iterator", [False, True])
def test_without_workers_training_loop_may_change_global_at_each_step(corpus, monkeypatch, limit, keeps_iterator):
    monkeypatch.setitem(globals(), "FACTOR", 0)
    loader, unchanged = (make_loader(corpus, each, num_workers=0) for each in (tag_with_global, Tag(0)))
    for _ in range(3):
        ids = []
        batches = iter(loader) if keeps_iterator else loader
        for batch in islice(batches, limit):
            globals()["FACTOR"] += 1
            ids += batch["id"].tolist()
        assert ids == column(islice(unchanged, limit), "id")


@pytest.mark.filterwarnings("ignore:.*produces different rows")
@pytest.mark.parametrize("length", [40, None])
def test_state_saved_after_allowed_change_resumes_exactly(corpus, length):
    transform = Tag(0)
    loader = make_loader(corpus, transform, length, num_workers=1, allow_changes=True)
    for transform.tag in range(2):
        list(loader if length else islice(loader, 10))
    resumed = make_loader(corpus, transform, length, num_workers=0)
    resumed.load_state_dict(loader.state_dict())
    assert column(islice(resumed, 10), "id") == column(islice(loader, 10), "id")


class TagByName:
    """Reads an attribute that its code does not name, so the Loader cannot tell whether a change affects the rows."""

    def __init__(self, name, value):
        self.name = name
        setattr(self, name, value)

    def __call__(self, row):
        return {"id": row["id"], "tag": getattr(self, self.name)}


def test_workers_see_change_whose_effect_is_unknown(corpus):
    transform = TagByName("weight", 0.0)
    loader = make_loader(corpus, transform, num_workers=1)
    assert column(loader, "tag") == [0.0] * 40
    transform.weight = 1.0
    assert any(column(loader, "tag") == [1.0] * 40 for _ in range(200))  # after the rows that were read ahead


class Noisy:
    """Has its own generator, so its rows cannot be produced again."""

    def __init__(self):
        self.generator = random.Random(0)
        self.note = ""

    def __call__(self, row):
        return {"id": row["id"], "tag": self.generator.randrange(1000)}


@pytest.mark.filterwarnings("ignore:.*own random number generator")
def test_unrelated_change_does_not_stop_transform_that_is_not_deterministic(corpus):
    transform = Noisy()
    loader, unchanged = make_loader(corpus, transform, num_workers=1), make_loader(corpus, Tag(0), num_workers=0)
    for transform.note in "abc":
        assert column(loader, "id") == column(unchanged, "id")
