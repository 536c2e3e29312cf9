"""Record what a Dataset does with Pillow and torchvision, and have Go compute it for a whole batch.

Most programs have their own Dataset or transforms, so there is no class that _native could recognize. But they all end in
the same few functions: Image.crop, Image.resize, to_tensor and so on. While a reader makes a batch, these functions
return a recipe in place of pixels. The program still draws its own random numbers. For example,

    normalize(to_tensor(Image.open(path).convert("RGB").crop(box).resize(size)), mean, std)

reads the file, and returns a pending tensor: the file's bytes, the steps crop and resize, and a table that says which
float each value of a pixel becomes. The collator stacks such tensors, which gives another pending tensor. When the batch
ends, one call has Go decode the boxes, resize them, and write the floats into the stack.

The program must not notice. These rules see to that:

  - A call is recorded only if it is certain to succeed, and to give Pillow's bits. Any other call runs as usual.
  - Any use that we don't know computes the pixels first. The image or tensor then is an ordinary one, and the same object.
  - A recipe never changes, and owns a copy of its source.
  - Pillow can replay each recipe. It does if Go refuses one, and for other threads and forks.
  - Nothing deferred outlives its batch: all that is still alive at the end is computed.

    recorder     is what a reader calls. It decides whether to record a batch, and keeps the statistics.
    recording    knows what is deferred in one batch, and has Go compute it
    balance      estimates whether that saves time
    request      is what Go gets
    recipes      describes images without pixels, and replays them in Pillow
    calls        has a handler for each function that is recorded
    images       gives a Pillow image a recipe in place of its pixels; jpeg tells whether a file will load
    tensors      has the pending tensors. It imports torch, so only calls imports it, and late.
    tables       runs the arithmetic of a pending tensor on the 256 values of a pixel
    check        compares each kind of step with Pillow before any is trusted
"""

from .recorder import Recorder
from .recording import is_pending

__all__ = ["Recorder", "is_pending"]
