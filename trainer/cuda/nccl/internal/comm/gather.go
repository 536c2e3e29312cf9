package comm

import "github.com/shardfeed/shardfeed/pinned/cuda"

const typeUint8 = 1 // ncclUint8

// AllGather queues an all-gather of n bytes from each rank. It must be called from the function passed to Queue.
func (c *Comm) AllGather(src, dst uintptr, n int, s cuda.Stream) error {
	return invoke("ncclAllGather", src, dst, uintptr(n), typeUint8, c.handle, s.Handle())
}
