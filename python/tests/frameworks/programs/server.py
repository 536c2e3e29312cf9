"""Import the frameworks once, which takes ten seconds, and run each program in a fork.

A line of standard input has a program, its folder and its environment. The answer is a line with
the fork's process id, and then one with its exit status.
"""

import gc
import importlib
import json
import os
import runpy
import sys
from contextlib import suppress

gc.disable()
for name in "torch._dynamo", "accelerate", "lightning", "transformers.trainer", "timm", "rewriting":
    with suppress(ImportError):  # the tests that need it are skipped
        importlib.import_module(name)
gc.freeze()  # or each fork's collector would copy all memory
gc.enable()

for line in sys.stdin:
    program, folder, environment = json.loads(line)
    pid = os.fork()
    if pid == 0:
        os.setsid()
        os.chdir(folder)
        os.environ.clear()
        os.environ.update(environment)
        with open(os.devnull) as null, open("log", "w") as log:
            os.dup2(null.fileno(), 0)
            os.dup2(log.fileno(), 1)
            os.dup2(log.fileno(), 2)
        runpy.run_path(program, run_name="__main__")
        break
    print(pid, flush=True)
    print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)
