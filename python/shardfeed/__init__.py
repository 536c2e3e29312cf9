"""Load sharded training data, fast and in an exact order."""

from . import _pickles
from ._batches.batch import Batch
from ._data.dataset import Dataset, concat, mix
from ._loading.loader import Loader
from ._options.images import Images
from ._workers.seeds import sample_seed
from ._writing.write import write

__all__ = ["Batch", "Dataset", "Images", "Loader", "concat", "mix", "sample_seed", "write"]

_pickles.keep_names()
