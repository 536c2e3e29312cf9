"""When the reader process rejects a saved state, the error uses the terms of the Python API."""

import pytest

from stream_data import load


@pytest.mark.parametrize("accumulation, product", [(1, ""), (2, r" \* accumulation")])
def test_mismatch_error_defines_global_batch_size(accumulation, product):
    with load(range(100), 4) as first, load(range(100), 5, accumulation=accumulation) as second:
        next(iter(first))
        with pytest.raises(
            ValueError,
            match=rf"^the saved state is at position 4 .*\(the global batch is batch_size \* world_size{product}\)$",
        ):
            second.load_state_dict(first.state_dict())


def test_order_mismatch_error_has_no_batch_size_hint():
    """The hint about batch sizes is not added just because an order's name contains "global batch"."""
    with (
        load(range(100), 4) as loader,
        pytest.raises(ValueError, match=r"^the saved state does not match the current run: .* to keyed/1\(100\)$"),
    ):
        loader.load_state_dict({**loader.state_dict(), "order": "neighbours/1(100, global batch 4)"})
