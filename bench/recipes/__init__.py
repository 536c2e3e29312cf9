"""End-to-end Python benchmarks of shardfeed and other loaders. Run them with `shardfeed bench --recipes`.

The main types are defined in recipe.py:

- A recipe is a workload, such as reading augmented images, together with the systems that run it.
- A system is one loader's implementation of a recipe. shardfeed comes first, and the other loaders are its peers.
  A system sets up its loader, checks that the batches are correct, and then yields measurements (see meter.py).
- A setting is one configuration of a system, such as its number of workers.
- A turn is one timed run of a system. It produces one or more figures, which are measured values with units.
- A round consists of one turn for each system.

contest.measure runs a recipe. It first tries each system's settings and keeps the best one. It then runs the
rounds, reversing the order of the systems in every other round. Each system runs in a separate process
(runner.py), which is suspended between its turns so that its workers can't prefetch or compete for cores. A system
that fails is omitted, and the remaining systems continue.

A ratio compares two turns of the same round, and the report shows the median ratio. For example, shardfeed reads
900, 600 and 880 images per second in three rounds, and a peer reads 300, 200 and 275. The machine was busy in the
second round, but the ratios are 3.0, 3.0 and 3.2, so the result is 3.0. report.py formats the tables.

To add a recipe, append it to the RECIPES list of a module in __main__.MODULES. The modules import torch and the
peers inside functions, because a peer may not be installed, and spawned processes should import only what they
use.
"""
