"""Helpers for checking resumes that are known to be wrong."""

import contextlib
import os
from unittest import mock

import pytest


@contextlib.contextmanager
def accepting_wrong_resume(match):
    """Set SHARDFEED_STRICT_RESUME=accept, and expect a warning that matches the regular expression."""
    with mock.patch.dict(os.environ, SHARDFEED_STRICT_RESUME="accept"), pytest.warns(UserWarning, match=match):
        yield


def refused_then_accepted(match, resume):
    """Assert that resume() raises by default, and only warns if the user accepts it. Return the second result."""
    with pytest.raises(ValueError, match=f"{match}.*SHARDFEED_STRICT_RESUME=accept"):
        resume()
    with accepting_wrong_resume(match):
        return resume()
