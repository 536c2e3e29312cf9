"""Run a program's own torchvision transforms in Go, if it is certain that they are torchvision's.

DataLoader does this for an ImageFolder (folders.py) and for torchvision's in-memory Datasets (arrays.py). A Loader does
it for image columns with native=True. For all other code there is _deferred. _imaging has what both share: a reader's
Go process, the search for patches, and the reports. "Stock" means that an object is the library's own and unchanged.

For example, an ImageFolder has Compose([RandomResizedCrop(224), RandomHorizontalFlip(), ToTensor(), AddNoise()]), where
AddNoise is the program's class. For each batch:

 1. Planner.plan translates the transforms as they are now (transforms.py, operations.py and arguments.py). The first
    three become operations of the Go package augment. Translation stops at AddNoise, and Go says how many of the
    operations it supports. The result is a Plan (plan.py): three transforms for Go, and AddNoise as the rest.
 2. The last bits of some operations depend on the processor, and on the build of a library. rounding.py compares each
    kind, and the plan ends before the first that differs. Before a plan is first used, check.py runs all of it in Go
    and in Python on fixed test images. Both must draw the same random numbers and give the same type, shape and bits.
    Only with GaussianBlur may the pixels differ, by half a level of 255 on average. Each Verdict goes to the training
    loop, which hands it to later readers.
 3. Planner.run sends Go the path of each file and torch's seed for its sample. Go has a copy of torch's generator, so
    it draws the same crops and flips. It writes the pixels into the reader's shared memory, and reports how many 32-bit
    words each sample has drawn.
 4. The reader seeds the generators for a sample, and calls NativeBatch.finish (batch.py). That skips Go's words in
    torch's generator, and runs the rest. So AddNoise gets the tensor and the random numbers that it would get in
    Python.

If no Python transforms remain and the batch has the default collator, the memory that Go has filled is the batch's
tensor, and a worker never copies it.

If the loader is torchvision's decode_image (loaders.py), the transforms begin with a tensor, and Go handles only JPEG
files.

A sample falls back to Python if Go rejects the file, so a corrupt file raises the program's own error. NativeBatch.put
puts such images among Go's. metadata.py gives the remaining transforms the info that a Pillow image would have.
"""

from .batch import NativeBatch, SampleJob
from .plan import Plan
from .planner import Planner

__all__ = ["NativeBatch", "Plan", "Planner", "SampleJob"]
