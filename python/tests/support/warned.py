"""Context managers that assert which warnings a block of code emits."""

import contextlib
import warnings


@contextlib.contextmanager
def warns_once(phrase, *more_phrases):
    """Assert that the block emits exactly one UserWarning, and that it contains all the given phrases."""
    with _user_warnings() as messages:
        yield
    assert len(messages) == 1, "\n".join(messages)
    for expected in phrase, *more_phrases:
        assert expected in messages[0], messages[0]


@contextlib.contextmanager
def does_not_warn():
    """Assert that the block emits no UserWarning."""
    with _user_warnings() as messages:
        yield
    assert not messages, "\n".join(messages)


@contextlib.contextmanager
def _user_warnings():
    """Yield a list that receives the message of each UserWarning when the block ends."""
    messages = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield messages
    messages.extend(str(each.message) for each in caught if issubclass(each.category, UserWarning))
