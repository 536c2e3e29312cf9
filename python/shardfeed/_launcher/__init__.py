"""python -m shardfeed, which runs an unchanged program with shardfeed's iterator in every DataLoader.

Despite this package's name, it starts no ranks: a launcher such as torchrun does, and may run it for each rank.

command.py puts the directory startup/ on PYTHONPATH, and then replaces its own process with the user's program. Python
imports a module named sitecustomize at startup, so the program and all its Python subprocesses run
startup/sitecustomize.py. That file calls patching.py, which replaces DataLoader._get_iterator once torch is imported.
"""

from .command import main

__all__ = ["main"]
