"""python -m shardfeed, which runs an unchanged program with shardfeed's iterator in every DataLoader.

Despite this package's name, it starts no ranks: a launcher such as torchrun does, and may run it for each rank.

command.py puts the folder startup/ on PYTHONPATH, and replaces its process by the program. Python imports a module
named sitecustomize when it starts, so the program and every Python that it starts run startup/sitecustomize.py. That
calls patching.py, which waits for the import of torch and then replaces DataLoader._get_iterator.
"""

from .command import main

__all__ = ["main"]
