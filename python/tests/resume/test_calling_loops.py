"""Tests of how shardfeed tells whether the program is still inside the loop that reads a loader."""

import contextlib

from shardfeed._base.call_stack import BatchRequest


def requests():
    while True:
        yield BatchRequest.current()


def test_exception_handlers_count_as_inside_the_loop_that_contains_them():
    """Python moves the bytecode of exception handlers to the end of the function."""
    has_left = {}

    @contextlib.contextmanager
    def saving_on_error():
        try:
            yield
        except KeyError:
            has_left["with"] = request.has_left_loop()

    try:
        for request in requests():
            has_left["body"] = request.has_left_loop()
            with saving_on_error():
                raise KeyError
            try:
                raise KeyError
            except KeyError:
                has_left["handler"] = request.has_left_loop()
                try:
                    raise OSError
                except OSError:
                    has_left["nested handler"] = request.has_left_loop()
                has_left["rest of handler"] = request.has_left_loop()
            if has_left:
                break
        has_left["after"] = request.has_left_loop()
        try:
            raise KeyError
        except KeyError:
            has_left["later handler"] = request.has_left_loop()
        raise KeyError
    except KeyError:
        has_left["outer handler"] = request.has_left_loop()
    assert len(has_left) == 8
    assert [place for place, left in has_left.items() if left] == ["after", "later handler", "outer handler"]
