"""Measures whole recipes in a Python loop, beside other loaders. Run it with `shardfeed bench --recipes`.

A Recipe (recipe.py) is one piece of work, such as reading augmented images, with the systems that do it: shardfeed
first, and then its peers. A System is a generator function. It sets up its loader, checks that the batches are what the
recipe asks for, and then yields a measurement each time it is resumed. That is one turn. meter.py has the stopwatch.

contest.measure runs a recipe. It first tries each setting of a system, such as its number of workers, and keeps the
best. Then all systems take one turn in each round, in reverse order in every other round. Each has a process of its own
(runner.py), which is suspended during the others' turns, so that its workers can't read ahead or take their cores. A
system that fails is omitted, and the others continue.

A ratio compares two turns of the same round, and the report has the median. For example, shardfeed reads 900, 600 and
880 images a second in three rounds, and a peer 300, 200 and 275. The machine was busy in the second round, but the
ratios are 3.0, 3.0 and 3.2, so the result is 3.0. report.py prints the tables.

To add a recipe, put it in the list RECIPES of a module that __main__.MODULES names. The modules import torch and the
peers inside functions: a peer may be missing, and spawned processes should import only what they use.
"""
