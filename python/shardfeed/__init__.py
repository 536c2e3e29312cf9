"""Load sharded training data, fast and in an exact order."""

from ._batch import Batch
from ._dataset import Dataset, concat, mix
from ._images import Images
from ._loader import Loader
from ._workers.seeds import sample_seed
from ._write import write

__all__ = ["Batch", "Dataset", "Images", "Loader", "concat", "mix", "sample_seed", "write"]
