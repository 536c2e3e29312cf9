"""Tests of how shardfeed rereads a checkpoint that Lightning loaded before shardfeed was imported."""

from types import SimpleNamespace

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("fsspec")

from shardfeed._frameworks.lightning_dataloader import _load_weights_only


def test_checkpoint_plugin_is_used_only_if_it_accepts_weights_only(tmp_path):
    checkpoint = tmp_path / "last.ckpt"
    torch.save("file", checkpoint)

    def load_with(load_checkpoint):
        strategy = SimpleNamespace(checkpoint_io=SimpleNamespace(load_checkpoint=load_checkpoint))
        return _load_weights_only(SimpleNamespace(strategy=strategy, ckpt_path=checkpoint))

    assert load_with(lambda path, weights_only=None: ("plugin", weights_only)) == ("plugin", True)
    assert load_with(lambda path: "plugin") == "file"
