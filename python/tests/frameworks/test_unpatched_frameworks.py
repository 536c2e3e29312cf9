"""Tests of the warnings for Ray Train, DeepSpeed and Megatron, using fake modules."""

import sys
from types import ModuleType, SimpleNamespace

import pytest

torch = pytest.importorskip("torch")

from shardfeed import DataLoader, Loader, ResumeWarning

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def install_fake_module(monkeypatch, name, **attributes):
    monkeypatch.setitem(sys.modules, name, ModuleType(name))
    vars(sys.modules[name]).update(attributes)


@pytest.mark.parametrize("framework", ["DeepSpeed", "Megatron"])
def test_warns_if_data_parallel_size_is_below_world_size(monkeypatch, framework):
    def read(size, **options):
        def get_size():
            assert size, "data parallel group is not initialized"
            return size

        getters = {"get_data_parallel_world_size": get_size}
        if framework == "DeepSpeed":
            install_fake_module(monkeypatch, "deepspeed.utils.groups", mpu=SimpleNamespace(**getters))
        else:
            install_fake_module(monkeypatch, "megatron.core.parallel_state", **getters)
        list(Loader(range(8), 2, num_workers=0, **options))

    for name, value in {"RANK": "0", "LOCAL_RANK": "0", "WORLD_SIZE": "2"}.items():
        monkeypatch.setenv(name, value)
    with pytest.warns(UserWarning, match=f"{framework} splits .* rank=.* world_size="):
        read(1)
    read(1, rank=0, world_size=1)
    read(2)
    read(None)


def test_saving_an_unused_loader_under_ray_warns(monkeypatch):
    install_fake_module(monkeypatch, "ray.train.torch")
    used, new, loaded = (DataLoader(range(8), 2) for _ in range(3))
    list(used)
    loaded.load_state_dict(used.state_dict())
    for loader in new, loaded:
        with pytest.warns(ResumeWarning, match="Ray Train"):
            loader.state_dict()
    DataLoader(range(8), 2, sampler=torch.utils.data.DistributedSampler(range(8), 2, 0)).state_dict()
