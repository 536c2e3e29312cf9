"""Run a program's torchvision transforms in Go, if they are certain to be unmodified.

DataLoader does this for an ImageFolder (folders.py) and for torchvision's in-memory Datasets (arrays.py). A Loader
does it for image columns with native=True. _deferred handles all other code. _imaging contains the parts that both
share: the Go process, the search for monkey patches, and the reports. Terms:

  - An object is "stock" if the library defines it and it is unmodified.
  - An operation, or op, is the JSON description of a transform for the Go package augment.
  - A Plan splits a list of transforms into a prefix that runs in Go, and the rest, which runs in Python.
  - An image's form is "picture" (a Pillow image), "bytes" (a uint8 tensor) or "floats" (a float32 tensor).
  - A reader is the code that loads batches: a worker, or the main process if there are no workers.

For example, an ImageFolder has Compose([RandomResizedCrop(224), RandomHorizontalFlip(), ToTensor(), AddNoise()]),
where AddNoise is user-defined. For each batch:

 1. Planner.plan translates the transforms in their current state (transforms.py, operations.py, arguments.py).
    The first three become operations. Translation stops at AddNoise, and Go reports how many of the operations it
    supports. The result is a Plan (plan.py) with three transforms for Go, and AddNoise for Python.
 2. The rounding of some operations depends on the CPU and on the library build. rounding.py tests each kind of
    operation, and the Go prefix ends before the first one that differs. Before a plan is first used, check.py runs
    it in both Go and Python on fixed test images. Both must consume the same random numbers, and produce the same
    type, shape and values. Only GaussianBlur may change the pixels, by at most 0.5/255 on average. Each Verdict is
    sent to the main process, which passes it to later readers.
 3. Planner.run sends Go the path of each file and the torch seed for its sample. Go reimplements torch's random
    number generator, so it chooses the same crops and flips. It writes the pixels to the reader's shared memory,
    and reports how many 32-bit random words each sample consumed.
 4. The reader seeds the generators for a sample, and calls NativeBatch.finish (batch.py), which advances torch's
    generator by that many words and runs the remaining transforms. So AddNoise gets the same tensor and random
    numbers as it would in pure Python.

If no Python transforms remain and the default collate function is used, the memory that Go has filled becomes the
batch tensor, and a worker never copies it.

If the image loader is torchvision's decode_image (loaders.py), the transforms start from a tensor, and Go handles
only JPEG files.

A sample falls back to Python if Go rejects its file, so a corrupt file raises the usual error. NativeBatch.put
inserts these samples into the batch. metadata.py provides the Image.info that the remaining transforms would see
in Python.
"""

from .batch import NativeBatch, SampleJob
from .plan import Plan
from .planner import Planner

__all__ = ["NativeBatch", "Plan", "Planner", "SampleJob"]
