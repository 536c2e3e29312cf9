"""Run a program's own torchvision transforms in Go, if it is certain that they are torchvision's.

A reader is whatever makes batches: a worker, or the loop without workers. Each has a NativeRunner (runner.py), which starts a
small Go process when it first needs one (engine.py). DataLoader uses it for an ImageFolder (folders.py) and for torchvision's
Datasets in memory (arrays.py). A Loader uses it for image columns with native=True. For all other code there is _deferred,
which shares the process. "Stock" means that an object is the library's own and unchanged.

For example, an ImageFolder has Compose([RandomResizedCrop(224), RandomHorizontalFlip(), ToTensor(), AddNoise()]), where
AddNoise is the program's class. For each batch:

 1. NativeRunner.plan translates the transforms as they are now (transforms.py, operations.py and arguments.py). The first
    three become operations of the Go package augment. Translation stops at AddNoise, and Go says how many of the operations it
    supports. The result is a Plan (plan.py): three transforms for Go, and AddNoise as the rest.
 2. Before a plan is first used, check.py runs it in Go and in Python on fixed pictures. Both must draw the same random numbers
    and give the same type and shape. For files, the pixels may differ by half a level of 255 on average, and for arrays not
    at all. The Verdict goes to the loop, which hands it to later readers.
 3. NativeRunner.run sends Go the path of each file and torch's seed for its sample. Go has a copy of torch's generator, so it
    draws the same crops and flips. It writes the pixels into the reader's shared memory, and answers how many 32-bit words
    each sample has drawn.
 4. The reader seeds the generators for a sample, and calls NativeBatch.finish (batch.py). That skips Go's words in torch's
    generator, and runs the rest. So AddNoise gets the tensor and the random numbers that it would get in Python.

If there is no rest and the batch has the default collator, the memory that Go has filled is the batch's tensor, and a worker
never copies it.

Go takes over only from unchanged library code. Python runs all transforms if a library function is patched or a setting
would be bypassed, which stock.py and originals.py check once in each iteration. It makes a single sample if Go refuses the
file, so a damaged file raises the program's own error, and NativeBatch.put puts such images among Go's. If the process
ends twice in a row, Python takes over with a warning. The reasons reach loader.stats() in a Report (report.py).

metadata.py gives the rest the info that a Pillow image would have. interception.py diverts functions for _deferred.
Nothing here imports torch, torchvision or Pillow before the program has.
"""

from .batch import NativeBatch, SampleJob
from .engine import Location
from .plan import Plan
from .report import Report, Settings, Tally, describe, is_enabled
from .runner import NativeRunner

__all__ = ["Location", "NativeBatch", "NativeRunner", "Plan", "Report", "SampleJob", "Settings", "Tally", "describe", "is_enabled"]
