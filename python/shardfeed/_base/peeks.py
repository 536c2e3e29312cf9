"""The rule that distinguishes a peek from a training loop. A peek is an iteration such as next(iter(loader))."""

from .call_stack import FRAMEWORKS, calling_lines, is_called_by_for_loop


class FirstRequest:
    """The place in the program that requests the first batch after load_state_dict. Create it during that request."""

    def __init__(self, earlier_lines: frozenset[tuple[str, ...]] = frozenset()) -> None:
        self.lines = earlier_lines | {calling_lines(FRAMEWORKS)}
        self._is_for_loop = is_called_by_for_loop()

    def was_peek(self, is_open: bool, sets_later_epoch: bool | None) -> bool:
        """Report whether that iteration, which has taken one step, was a peek. Call this when the next one begins.

        `is_open` means that the program could still continue it. `sets_later_epoch` is None if the program is not known
        to have set the next iteration's epoch.
        """
        if is_open and self._is_for_loop:  # the next iteration is nested in the training loop
            return False
        if sets_later_epoch is not None:
            return not sets_later_epoch
        # A training loop can also stop after one batch, if the state was saved just before its limit on steps. But it
        # begins its next epoch on the same line, whereas the loop that follows a peek is on a different line.
        return calling_lines(FRAMEWORKS) not in self.lines


def is_peek(batches: int, has_batches_left: bool, prefetched: int = 0) -> bool:
    """Report whether an iteration that the program dropped after this many batches was only a peek."""
    return has_batches_left and not is_several_steps(batches, prefetched)


def is_several_steps(batches: int, prefetched: int = 0) -> bool:
    """Report whether `batches` exceeds the number of batches in one training step.

    A step uses one batch, unless Accelerate's dispatcher reads one for each rank. Accelerate prefetches a whole
    step, so a nonzero `prefetched` is the number of batches per step.
    """
    return batches > max(1, prefetched)
