"""Compare Loader with datasets and PyTorch's DataLoader, and with pyarrow.

    pip install torch datasets ./python
    python python/bench.py
"""

import sys
import tempfile
from pathlib import Path

# Use the installed package: the sources beside this file have no Go program.
if Path(sys.path[0]).resolve() == Path(__file__).resolve().parent:
    del sys.path[0]
sys.path.append(str(Path(__file__).resolve().parents[1] / "bench"))

if __name__ == "__main__":
    from recipes import recipe, stored

    with tempfile.TemporaryDirectory() as folder:
        stored.print_rounds(recipe.Job(Path(folder), Path(folder), seconds=0.5, tiny=False), rounds=3)
