import pytest

from . import standin


@pytest.fixture(params=["late", "eager"])
def schedule(request):
    """Delay copies to expose a missing wait, or let side streams run ahead to expose memory that is reused early."""
    import torch

    torch.cuda.empty_cache()  # which may have the right data from an earlier test
    standin.state().eager_side_streams = request.param == "eager"
    yield
    standin.state().eager_side_streams = False
