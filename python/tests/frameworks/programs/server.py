"""Import the frameworks once, which takes ten seconds, and run each test program in a forked process.

Each line of standard input is a JSON list with a program, its working directory and its environment. The server
replies with two lines: the child's process ID, and then its exit status.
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
    with suppress(ImportError):  # tests that need a missing library are skipped
        importlib.import_module(name)
gc.freeze()  # otherwise, garbage collection in each child would trigger copy-on-write of the whole heap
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
