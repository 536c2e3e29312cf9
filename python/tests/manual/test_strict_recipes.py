"""The recipes in the guides to memory and failures cause no false warning under batches() and strict resuming."""

import faulthandler
import os
import re
import warnings
import zipfile
from collections import defaultdict
from types import SimpleNamespace

import pytest

pytest.importorskip("torch")
import shardfeed
from pages import ROOT

both_loaders = pytest.mark.parametrize("cls", [shardfeed.DataLoader, shardfeed.Loader])
RECIPES = [
    code
    for guide in ("memory", "failures")
    for code in re.findall(r"```py(?:thon)?\n(.*?)```", (ROOT / f"docs/guides/{guide}.md").read_text("utf-8"), re.S)
]
# A phrase that identifies each recipe.
TESTED = "class Captions", "detection.coco", "<image>", "class Clips", "zipfile.ZipFile"
CAPTIONS, TORCHVISION, EDIT, CLIPS, ARCHIVE = TESTED


def run_recipe(phrase, **names):
    """Run the recipe that contains a phrase, without its print statements, and return its variables."""
    (code,) = (code for code in RECIPES if phrase in code)
    names.update(__name__=__name__, shardfeed=shardfeed)
    exec(re.sub(r"(?m)^print\(.*", "", code), names)
    return names


@pytest.fixture
def warnings_of(monkeypatch, capfd):
    """Return a function that trains for three epochs, resumes, and returns the warnings, including the workers'."""
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")

    def show(message, category, *_):
        os.write(2, f"{category.__name__}: {message}\n".encode())

    def train(loader):
        seed = {"seed": 0} if isinstance(loader, shardfeed.DataLoader) else {}
        stop = 3 * len(loader)
        with loader, warnings.catch_warnings():
            warnings.simplefilter("always", UserWarning)
            warnings.filterwarnings("ignore", "This DataLoader will create")  # on a machine with one core
            warnings.showwarning = show
            whole, resumed = ([list(batch) for batch in loader.batches(start, stop, **seed)] for start in (0, stop - 1))
        assert len(whole) == stop and resumed == whole[-1:]
        return re.findall(r"(?:User|Resume)Warning: (.*)", capfd.readouterr().err)

    return train


def test_every_recipe_is_tested():
    assert [code for code in RECIPES if not any(phrase in code for phrase in TESTED)] == []


@both_loaders
def test_shared_captions(cls, warnings_of):
    assert warnings_of(cls(run_recipe(CAPTIONS)["Captions"](), 2, num_workers=2)) == []


@both_loaders
def test_item_edited_in_a_variable(cls, warnings_of):
    class Chats:
        __getitem__ = run_recipe(EDIT)["__getitem__"]
        rows = shardfeed.shared([{"prompt": f"question {number}"} for number in range(8)])

        def __len__(self):
            return len(self.rows)

    assert warnings_of(cls(Chats(), 2, num_workers=2)) == []


class Detection:
    """Has the attributes of CocoDetection, which would need pycocotools."""

    def __init__(self):
        self.ids = list(range(80))
        images = [{"id": i, "file_name": f"{i}.jpg"} for i in self.ids]
        annotations = [{"id": i, "image_id": i, "segmentation": [[float(i)] * 100]} for i in self.ids]
        self.coco = SimpleNamespace(
            dataset={"images": images, "annotations": annotations},
            anns=dict(enumerate(annotations)),
            imgs=dict(enumerate(images)),
            imgToAnns=defaultdict(list, {i: [annotations[i]] for i in self.ids}),
            catToImgs=defaultdict(list, {1: list(self.ids)}),
        )

    def __len__(self):
        return len(self.ids)

    def __getitem__(self, index):
        image = self.ids[index]
        return self.coco.imgs[image], [self.coco.anns[each["id"]] for each in self.coco.imgToAnns[image]]


@both_loaders
def test_shared_torchvision_datasets(cls, warnings_of, tmp_path):
    (tmp_path / "cats").mkdir()
    for number in range(80):
        (tmp_path / f"cats/{number}.jpg").touch()
    folder, detection = pytest.importorskip("torchvision").datasets.ImageFolder(tmp_path, loader=str), Detection()
    run_recipe(TORCHVISION, folder=folder, detection=detection)
    for data in folder, detection:
        assert warnings_of(cls(data, 20, num_workers=2, collate_fn=list)) == []


def test_only_bad_rows_and_restarts_are_reported(warnings_of):
    loader = run_recipe(CLIPS)["loader"]
    loader.worker_init_fn = lambda _: faulthandler.disable()  # pytest would print each crash to the terminal
    messages = warnings_of(loader)
    assert messages
    assert [each for each in messages if not re.search(r"\brow [15]\b", each)] == []


@both_loaders
def test_archive_opened_in_each_process(cls, warnings_of, tmp_path):
    class Archive:
        __getitem__ = run_recipe(ARCHIVE, os=os, zipfile=zipfile, decode=int)["__getitem__"]

        def __init__(self):
            self.pid, self.path, self.names = None, tmp_path / "rows.zip", list("01234567")

        def __len__(self):
            return len(self.names)

    data = Archive()
    with zipfile.ZipFile(data.path, "w") as archive:
        for name in data.names:
            archive.writestr(name, name)
    assert data[3] == 3  # the workers inherit this open archive, but never read it
    with data.archive:
        assert warnings_of(cls(data, 2, num_workers=2, skip_bad=1)) == []
