"""The rules for resuming: whether a rank replays the saved iteration, and how often all ranks call iter(sampler).

To replay is to run the sampler through the saved iteration again. A mid-epoch state is always replayed, and comparing
the indices verifies the sampler. At the end of an epoch, different indices are ambiguous: the sampler may be newly
created and require its saved state, or the program may already have set the next epoch. RULES distinguishes these cases
using the sampler's state_dict.
"""

from enum import Enum
from typing import NamedTuple

from ..._base.warning import ResumeWarning, refuse_resume, warn

EPOCH_ADVICE = (
    "Give the sampler a set_epoch method that stores self.epoch, derive the order from that attribute, and call "
    "set_epoch before each epoch. Alternatively, implement state_dict and load_state_dict using built-in types, and "
    "load each rank's own state."
)
OWN_STATE_ADVICE = (
    "To restore each rank's own state, save and load AllRanks(loader) instead of the loader, and use the same world "
    "size."
)
SKIP_ADVICE = (
    "If the training loop skips batches itself after a resume, remove that code, because the loader restores its own "
    "position."
)
_OTHER_RANK = (
    "The state was saved by rank {rank} of {world_size}, so this rank's sampler may repeat earlier epochs. "
    f"{OWN_STATE_ADVICE} If the world size must change, derive the sampler's order only from self.epoch, and set that "
    "attribute by calling set_epoch before each epoch."
)
_UNKNOWN_STATE = (
    "The sampler's state matches neither the saved state nor its initial state, so it was left unchanged, and the "
    "next epochs may differ from an uninterrupted run. Create the sampler with the same seed in every run, and set "
    "its epoch after you call load_state_dict, not before."
)


def report(message: str, is_known: bool) -> None:
    """Raise ValueError if a resume is known to be wrong, and otherwise warn that it may be."""
    if is_known:
        refuse_resume(message)
    else:
        warn(message, ResumeWarning)


class Facts(NamedTuple):
    """What a rank knows before it replays a saved iteration.

    A "state" is the result of the samplers' state_dict. The "initial state" is the one at the start of the run, and the
    "latest state" is the one at the time of the checkpoint.
    """

    # About the checkpoint.
    mid_epoch: bool = False  # the training loop had neither received the last batch nor broken out of the epoch
    is_stateful: bool = True  # the checkpoint has a state of some sampler
    stores_full_state: bool = False  # it has the latest state itself, not only its checksum
    is_own: bool = True  # it was saved by this rank, with the same world size
    shows_epoch: bool = False  # the sampler has set_epoch and an attribute named epoch; otherwise its epoch is "hidden"
    drew: bool = False  # the sampler used a random generator that we restore
    changed_in_run: bool = True  # the latest state differs from the initial state
    changed_in_epoch: bool = False  # the state changed during the saved iteration

    # About the sampler in this process.
    matches_checkpoint: bool = False  # its current state equals the latest state
    matched_at_load: bool = False  # matches_checkpoint was true when load_state_dict was called
    is_fresh: bool = False  # its current state equals the initial state
    changed_since_load: bool = False  # the program has changed the state since load_state_dict
    may_hide_new_epoch: bool = False  # the sampler has set_epoch, which the program may have called before the load

    # About a replay that load_state_dict has already done.
    finished_at_load: bool = False  # it has brought the sampler to the end of the saved iteration
    untouched_since_load: bool = False  # since that replay, neither the state nor any attribute has changed


class Action(Enum):
    """Whether to replay the saved iteration."""

    REPLAY = 1
    # A checkpoint can be saved after the last batch, but before the sampler has raised StopIteration. Replay only in
    # that case, so that the sampler runs the code after its last yield.
    REPLAY_IF_SUSPENDED = 2
    KEEP_SAMPLER = 3  # do not replay, and start the next epoch with the sampler as it is


class Rule(NamedTuple):
    """A row of the table. It applies if the facts named in `when` have these values."""

    name: str
    when: dict[str, bool]
    action: Action
    warning: str = ""  # a template for str.format, with the saved rank and world_size


# The first rule that applies decides, so each rule may assume that none above it has applied.
RULES = [
    Rule("mid-epoch", dict(mid_epoch=True), Action.REPLAY),
    # From here on, the epoch is over. A replay yields no batches, and only brings the sampler to the next epoch.
    Rule("no states", dict(mid_epoch=False, is_stateful=False), Action.REPLAY_IF_SUSPENDED),
    #
    # 1. The sampler is already in the saved state.
    #
    # load_state_dict has already done the replay, and nothing has changed the sampler since.
    Rule("finished by the load", dict(finished_at_load=True, untouched_since_load=True), Action.KEEP_SAMPLER),
    # A new sampler would not have the saved state, so the program may have loaded it into the sampler itself. That
    # state may include an end-of-epoch position, which a replay must consume before the next epoch can start.
    Rule(
        "loaded by the program",
        dict(matches_checkpoint=True, stores_full_state=True, is_own=True, changed_in_run=True),
        Action.REPLAY,
    ),
    Rule("already in the saved state", dict(matches_checkpoint=True), Action.REPLAY_IF_SUSPENDED),
    #
    # 2. The program changed the sampler after load_state_dict, for example with set_epoch. A replay would undo that.
    #
    # Before that change, load_state_dict had done the replay.
    Rule(
        "changed after the load finished it",
        dict(finished_at_load=True, untouched_since_load=False),
        Action.KEEP_SAMPLER,
    ),
    # Before that change, the sampler was in the saved state.
    Rule("changed from the saved state", dict(changed_since_load=True, matched_at_load=True), Action.KEEP_SAMPLER),
    # The checkpoint has only a checksum of the latest state.
    Rule("changed, with only a checksum", dict(changed_since_load=True, stores_full_state=False), Action.KEEP_SAMPLER),
    #
    # 3. The checkpoint is from another rank. Its states do not match this rank's sampler, and must not be loaded.
    #
    Rule("another rank's, and changed", dict(is_own=False, changed_since_load=True), Action.KEEP_SAMPLER, _OTHER_RANK),
    # Neither an epoch attribute nor a generator can restore the order, so the sampler may restart at its first epoch.
    Rule(
        "another rank's, with a hidden epoch",
        dict(is_own=False, shows_epoch=False, drew=False),
        Action.REPLAY_IF_SUSPENDED,
        _OTHER_RANK,
    ),
    # The saved run's training loop may have changed the sampler. A replay reveals whether this rank lacks that change.
    Rule("another rank's, with its latest state", dict(is_own=False, stores_full_state=True), Action.REPLAY),
    Rule("another rank's", dict(is_own=False, stores_full_state=False), Action.REPLAY_IF_SUSPENDED),
    #
    # 4. The sampler does not match this rank's own checkpoint, and has not changed since load_state_dict.
    #
    # The sampler has an `epoch` attribute, so an epoch set by the program can be restored after the replay.
    Rule("shows its epoch", dict(is_own=True, changed_since_load=False, shows_epoch=True), Action.REPLAY),
    # The sampler is as it was created, so the replay cannot undo anything.
    Rule("new sampler", dict(is_own=True, changed_since_load=False, is_fresh=True), Action.REPLAY),
    # The sampler changes its own state as it iterates. The mismatch cannot come from a call to set_epoch, so there is
    # no new epoch for the replay to undo.
    Rule(
        "counts by itself",
        dict(is_own=True, changed_since_load=False, changed_in_epoch=True, may_hide_new_epoch=False),
        Action.REPLAY,
    ),
    #
    # 5. In any other case, a replay might undo a change that the program has made.
    #
    Rule("unknown state", {}, Action.KEEP_SAMPLER, _UNKNOWN_STATE),
]


def rule_for(facts: Facts) -> Rule:
    """Return the first entry in RULES whose conditions all match `facts`."""
    return next(rule for rule in RULES if all(getattr(facts, name) == value for name, value in rule.when.items()))


class Stage(Enum):
    """The stages of a resume that call iter(sampler), in their order. A rank skips those that it doesn't need."""

    ORDER = 1  # compute the order of all ranks, after a change of the world size (rank_sharding.py)
    REPLAY = 2  # replay with the samplers as the program has made them
    REPLAY_FROM_STATES = 3  # replay from their states at the start of the saved iteration, up to twice
    TRIAL = 4  # find out whether their latest states include a position (sampler_trial.py)
    REPLAY_AFTER_TRIAL = 5  # repeat REPLAY_FROM_STATES, since the trial has advanced the samplers
    CONTINUE = 6  # make the iterator that continues from the latest states


def max_calls_per_stage(
    is_stateful: bool, stores_full_state: bool, same_world_size: bool, shares_differ: bool
) -> dict[Stage, int]:
    """Return the maximum number of iter(sampler) calls in each stage. The arguments are the same on all ranks.

    A sampler may make a collective call in __iter__, so lockstep.py makes every rank reach these numbers. The first two
    arguments are as in Facts. `shares_differ` means that the rows must be redistributed for a new world size.
    """
    calls = {Stage.ORDER: int(shares_differ), Stage.REPLAY: 1}
    if is_stateful and same_world_size:  # otherwise no rank may load the saved states
        # If the states contain a position in the previous epoch, one replay consumes it, and a second one is required.
        calls[Stage.REPLAY_FROM_STATES] = 2
        if stores_full_state:
            calls[Stage.TRIAL] = 2  # one call measures the next epoch, and one finishes the saved epoch
            calls[Stage.REPLAY_AFTER_TRIAL] = calls[Stage.REPLAY_FROM_STATES]
            calls[Stage.CONTINUE] = 1
    return calls
