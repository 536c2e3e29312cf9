import pytest

from . import standin


@pytest.fixture(params=["late", "eager"])
def schedule(request):
    """Run the test under both stream scheduling modes of the fake CUDA runtime.

    "late" delays copies, to expose missing synchronization. "eager" lets side streams run ahead, to expose memory
    that is reused too early.
    """
    import torch

    torch.cuda.empty_cache()  # cached blocks may still contain the expected data from an earlier test
    standin.state().eager_side_streams = request.param == "eager"
    yield
    standin.state().eager_side_streams = False
