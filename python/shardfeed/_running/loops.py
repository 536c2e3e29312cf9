"""Tell a loader's evaluations from its training loop, and notice a limit on the steps of each epoch.

An iteration is one `for batch in loader`. It is an evaluation if all its batches are read with gradients disabled. If
the loader also trains, its saved position and its epochs ignore the evaluations. Loader and DataLoader each set their
position aside when an evaluation begins, and this module decides whether they return to it.
"""

from dataclasses import dataclass

from .._base.call_stack import BatchRequest
from .._base.warning import refuse_resume
from .detection import is_evaluating

_EVALUATION_TRAINS = (
    "An iterator that began with gradients disabled is now used for training. It was taken for an evaluation, so it "
    "did not start at the loaded position. Create a new iterator for the training loop."
)


@dataclass(eq=False)
class Loop:
    """How the program uses one iteration."""

    is_evaluation: bool
    request: BatchRequest  # where the program has requested its first batch
    ignores_state: bool = False  # whether it has started a new epoch, although a state was loaded
    position: int = 0  # the number of its next batch
    was_saved: bool = False  # whether the program has saved a state after its latest batch

    def repeats(self, earlier: Loop) -> bool:
        """Report whether the same loop of the program has read `earlier`, rather than a warm-up or a preview."""
        return (self.request.code_id, self.request.offset) == (earlier.request.code_id, earlier.request.offset)


class Loops:
    """What one loader's iterations have shown about the program, since the start or since a state was loaded."""

    def __init__(self) -> None:
        self.infers_limit = True  # False if the program or its framework says where epochs end
        self.load(evaluates=False, step_limit=0)

    def load(self, evaluates: bool, step_limit: int) -> None:
        """Continue from a saved state, which contains the properties of the same names."""
        self.has_trained = self.has_evaluated = evaluates
        self.has_saved = False  # whether a state was saved during training
        self.latest: Loop | None = None  # the iteration that has delivered the latest batch
        self._training: Loop | None = None  # the latest unfinished training iteration that was more than a peek
        self._continues_training = False  # whether a training iteration has just ended with gradients disabled
        self._limit = step_limit  # the position at which the program has left the previous epoch, or 0

    @property
    def evaluates(self) -> bool:
        """Whether the loader is known to serve both training and evaluation."""
        return self.has_trained and self.has_evaluated

    @property
    def step_limit(self) -> int:
        """The number of batches after which the program is known to leave each epoch, or 0."""
        is_other_loop = self.latest is not None and self.latest is not self._training and not self.latest.is_evaluation
        return 0 if not self.infers_limit or (is_other_loop and self._training is not None) else self._limit

    def begin(self) -> Loop:
        """Return the Loop of an iteration that is asked for its first batch."""
        # An evaluation may take its batches from the training loop's endless iterator, and so start its next epoch.
        continues_training, self._continues_training = self._continues_training, False
        return Loop(is_evaluating() and not continues_training, BatchRequest.current())

    def note_batch(self, loop: Loop, position: int, is_several_steps: bool) -> None:
        """Record that an iteration has delivered the batch before `position`. It may turn out to be no evaluation."""
        if loop.is_evaluation:
            self._reconsider(loop)
        elif self.latest is not None and self.latest.is_evaluation:
            self.has_evaluated = True
        self.latest = loop
        loop.position, loop.was_saved = position, False
        if loop.is_evaluation:
            return
        left = self._training
        if loop is not left and left is not None and loop.repeats(left):
            self._training, self._limit = loop, left.position if left.position > position else 0
        elif loop is not left and is_several_steps:
            self._training, self._limit = loop, self._limit if left is None else 0
            self.has_trained |= not is_evaluating()
        if loop is self._training and position > self._limit > 0:  # the epochs differ in length
            self.infers_limit = False

    def _reconsider(self, evaluation: Loop) -> None:
        """Treat an evaluation as training if it is continued with gradients, or directly after a save."""
        is_checkpointed = evaluation.was_saved and evaluation is self.latest  # the loop only fetches without gradients
        if is_checkpointed or not is_evaluating():
            if evaluation.ignores_state:
                refuse_resume(_EVALUATION_TRAINS)
            evaluation.is_evaluation = False
            self.has_trained &= not is_checkpointed

    def note_end(self, loop: Loop) -> None:
        """Record that an iteration has raised StopIteration."""
        if loop.is_evaluation and not is_evaluating():
            self._reconsider(loop)
        if not loop.is_evaluation:
            self._training, self._limit = None, 0
            self._continues_training = is_evaluating()
            self.has_trained |= not is_evaluating()

    def hides_evaluation(self, is_training_open: bool, is_evaluation_open: bool) -> bool:
        """Report whether the position must ignore the latest evaluation.

        A training iteration that has taken only one step may be a peek before a loop that fetches without gradients.
        """
        is_hidden = self.has_trained or (is_training_open and not is_evaluation_open)
        self.has_evaluated |= is_hidden
        return is_hidden

    def note_save(self, end_epoch: bool) -> None:
        """Record a call of state_dict."""
        self.infers_limit &= not end_epoch
        if self.latest is None:
            return
        self.has_saved |= not self.latest.is_evaluation
        if not (self.evaluates and is_evaluating()):
            self.latest.was_saved = True
