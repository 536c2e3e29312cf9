"""Run the program that SHARDFEED_TEST_PROGRAM names, so that its failing assertions show their values.

The program runs in this module, whose __file__ stays the same. Thus spawn, torchrun and Lightning,
which run the main file again for each rank, also get the rewritten assertions.
shardfeed looks for a __main__ guard in this file too, so the main process cannot spawn the workers of a loader.
"""

import os
import sys

import rewriting

sys.path.append(os.path.dirname(os.environ["SHARDFEED_TEST_PROGRAM"]))
rewriting.install()
exec(rewriting.compile_file(os.environ["SHARDFEED_TEST_PROGRAM"]))
