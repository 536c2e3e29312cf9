"""A Loader detects its rank lazily, so it can be created first and then sent to each rank's process."""

import copy
import pickle
import warnings

import pytest

from test_loader import make, numbers

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


@pytest.fixture
def setenv(monkeypatch):
    def setenv(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(name, str(value))

    return setenv


def read_batches(loader):
    return [numbers(batch) for batch in loader]


def expected_batches_of_rank_1(data, epoch=0):
    return read_batches(make(data, 5, rank=1, world_size=2).epoch(epoch))


def test_rank_set_after_construction_is_detected(table, setenv):
    loader, other = make(table(100), 5), make(table(100), 5)
    assert len(read_batches(loader)) == 20
    process = loader._feed.process
    setenv(RANK=1, WORLD_SIZE=2)
    assert loader.state_dict()["global_batch"] == 10
    assert read_batches(loader) == read_batches(other.epoch(1)) == expected_batches_of_rank_1(table(100), 1)
    assert process.poll() is not None


def test_changed_length_warns_once(table, setenv):
    loader = make(table(100), 5)
    assert len(loader) == 20
    setenv(RANK=1, WORLD_SIZE=2)
    with pytest.warns(UserWarning, match="changed from 20 to 10"):
        assert len(read_batches(loader)) == 10
    assert len(loader) == 10


def test_rank_does_not_change_during_iteration(table, setenv):
    loader = make(table(100), 5)
    batches = iter(loader)
    first = numbers(next(batches))
    setenv(RANK=1, WORLD_SIZE=2)
    assert len(loader) == 10
    assert loader.state_dict()["global_batch"] == 5
    assert [first, *read_batches(batches)] == read_batches(make(table(100), 5, world_size=1))
    assert read_batches(loader) == expected_batches_of_rank_1(table(100), 1)


def test_rank_arguments_override_environment(table, setenv):
    want = expected_batches_of_rank_1(table(100))
    loader = make(table(100), 5, rank=1, world_size=2)
    setenv(RANK=2, WORLD_SIZE=4, OMPI_COMM_WORLD_SIZE=4)
    assert read_batches(pickle.loads(pickle.dumps(loader))) == read_batches(loader) == want


def test_state_is_validated_when_iteration_starts(table, setenv):
    state = {**make(table(100), 10).state_dict(), "epoch": 3, "batch": 4}
    loader = make(table(100), 5)
    loader.load_state_dict(state)
    loader = pickle.loads(pickle.dumps(loader))
    setenv(RANK=1, WORLD_SIZE=3)
    with pytest.raises(ValueError, match="position 40 .* new global batch size 15"):
        read_batches(loader)
    assert loader.state_dict() == state
    setenv(WORLD_SIZE=2)
    assert read_batches(loader) == expected_batches_of_rank_1(table(100), 3)[4:]


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy, lambda loader: pickle.loads(pickle.dumps(loader))])
def test_copied_loader_keeps_its_position(table, clone):
    loader = make(table(100), 5)
    loader.set_epoch(2)
    batches = iter(loader)
    next(batches)
    again = clone(clone(loader))
    assert again.state_dict() == loader.state_dict()
    assert read_batches(again) == read_batches(batches) == read_batches(loader.epoch(2, 1))
    assert read_batches(again) == read_batches(loader)


def test_peeking_before_spawn_warns_and_restarts_epoch(table, setenv):
    loader = make(table(100), 5)
    next(iter(loader))
    loader = pickle.loads(pickle.dumps(loader))
    setenv(RANK=1, WORLD_SIZE=2)
    with pytest.warns(UserWarning, match="will restart epoch 0"):
        assert read_batches(loader) == expected_batches_of_rank_1(table(100))


def test_unpickled_loader_raises_if_data_changed(table, tmp_path):
    (tmp_path / "data").symlink_to(table(100))
    saved = pickle.dumps(make(tmp_path / "data"))
    (tmp_path / "data").unlink()
    (tmp_path / "data").symlink_to(table(10))
    with pytest.raises(ValueError, match="changed from 100 to 10 rows"):
        read_batches(pickle.loads(saved))


def test_relative_path_survives_chdir(table, setenv, monkeypatch, tmp_path):
    monkeypatch.chdir(table(100))
    loader = make("../data", 5)
    monkeypatch.chdir(tmp_path)
    setenv(RANK=1, WORLD_SIZE=2)
    assert read_batches(loader) == expected_batches_of_rank_1(table(100))


@pytest.mark.parametrize(
    "variables, warns",
    [
        (dict(SLURM_STEP_NUM_TASKS=2), True),
        (dict(SLURM_NTASKS=2, SLURM_PROCID=1), True),
        (dict(OMPI_COMM_WORLD_SIZE=2), True),
        (dict(PMI_SIZE=2), True),
        (dict(PMIX_RANK=1), True),
        (dict(SLURM_NTASKS=2, SLURM_PROCID=0, SLURM_JOB_ID=7), False),
        (dict(SLURM_NTASKS=2, SLURM_STEP_NUM_TASKS=1), False),
        (dict(PMI_SIZE=2, RANK=0, WORLD_SIZE=1), False),
    ],
)
def test_warns_under_slurm_or_mpi_without_process_group(table, setenv, variables, warns):
    setenv(**variables)
    loader = make(table(100), 5)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        assert len(read_batches(loader)) == 20
    assert sum("each process will read the whole dataset" in str(warning.message) for warning in caught) == warns


@pytest.mark.parametrize(
    "variables, want",
    [
        (dict(LOCAL_WORLD_SIZE=8, SLURM_STEP_TASKS_PER_NODE="1(x2)"), 8),
        (dict(LOCAL_SIZE=4), 4),
        (dict(OMPI_COMM_WORLD_LOCAL_SIZE=3), 3),
        (dict(MPI_LOCALNRANKS=5), 5),
        (dict(SLURM_STEP_TASKS_PER_NODE="4(x2),3", SLURM_NODEID=1), 4),
        (dict(SLURM_STEP_TASKS_PER_NODE="4(x2),3", SLURM_NODEID=2), 3),
        (dict(SLURM_STEP_TASKS_PER_NODE="1(x2)", SLURM_STEP_NUM_TASKS=2, RANK=0, WORLD_SIZE=8), 4),
        (dict(LOCAL_WORLD_SIZE=""), 1),
    ],
)
def test_local_world_size_is_read_from_environment(table, setenv, variables, want):
    setenv(**variables)
    assert make(table(100))._reader.request["LocalRanks"] == want


def test_resume_with_different_global_batch_size(table):
    first = make(table(100), 10)
    seen = [row for _, batch in zip(range(3), first) for row in numbers(batch)]
    for rank in range(3):
        loader = make(table(100), 2, rank=rank, world_size=3)
        loader.load_state_dict(first.state_dict())
        seen += [row for batch in loader for row in numbers(batch)[: len(batch.samples) - batch.padded]]
    assert sorted(seen) == list(range(100))
