"""Check which warnings some code gives."""

import contextlib
import warnings


@contextlib.contextmanager
def warns_once(*words):
    """Expect one warning with these words, or without words, none."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield
    messages = [str(each.message) for each in caught if each.category is UserWarning]
    assert len(messages) == bool(words) and all(word in messages[0] for word in words), messages
