"""Run the program in SHARDFEED_TEST_PROGRAM with assertion rewriting, so that failures show their values.

The program runs inside this module and keeps its __file__. As a result, assertions are also rewritten under spawn,
torchrun and Lightning, which run the main file again for each rank. shardfeed also searches this file for a
__main__ guard, so loaders in the main process cannot use the spawn start method.
"""

import os
import sys

import rewriting

sys.path.append(os.path.dirname(os.environ["SHARDFEED_TEST_PROGRAM"]))
rewriting.install()
exec(rewriting.compile_file(os.environ["SHARDFEED_TEST_PROGRAM"]))
