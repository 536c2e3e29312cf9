"""Check that Loaders created before jax.distributed.initialize shard the data correctly."""

import multiprocessing
import runpy

import jax

from common import free_port, report_passed, row_indices, expected_batches
from shardfeed import Loader


def check(rank, address):
    train, resumed = Loader("data/train", 64, as_="jax"), Loader("data/train", 64, as_="jax")
    test = Loader("data/test", 64, shuffle=False, as_="jax")
    resumed.load_state_dict({"epoch": 1, "batch": 3, "global_batch": 128})
    jax.config.update("jax_cpu_collectives_implementation", None)  # gloo would use the host's address
    jax.distributed.initialize(
        address, 2, rank, coordinator_bind_address=address, cluster_detection_method="deactivate"
    )
    assert len(Loader("data/train", 64, as_="jax")) == len(train) == 8
    assert not jax._src.xla_bridge.backends_are_initialized()
    assert row_indices(train) + row_indices(train) == expected_batches(rank, 2)
    assert jax.process_index() == rank
    assert train._reader.request["LocalRanks"] == 2
    assert row_indices(resumed) == expected_batches(rank, 2)[11:]
    seen = [row for batch in test for row in batch["image"][: len(batch.samples) - batch.padded, 27, 27].tolist()]
    assert seen == list(range(rank, 151, 2))
    assert len(runpy.run_module("with_jax")["loader"]) == 7
    report_passed(rank)
    jax.distributed.shutdown()


address = f"127.0.0.1:{free_port()}"
ranks = [multiprocessing.get_context("fork").Process(target=check, args=(rank, address)) for rank in (0, 1)]
for process in ranks:
    process.start()
for process in ranks:
    process.join()
    assert process.exitcode == 0
