package trainer

import (
	"context"
	"fmt"
	"math"

	"github.com/viterin/vek/vek32"

	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Floats is a slice of float32 values on the host or on a device. The zero
// Floats is empty.
type Floats struct {
	// Host holds the values if they are in host memory. It is nil on a device.
	Host []float32

	device Device
	addr   uintptr
	n      int
}

// Device provides access to the memory of a device such as a GPU. Its methods run in
// order with the computations queued on the device.
type Device interface {
	Read(dst []float32, addr uintptr) error
	Write(addr uintptr, src []float32) error
	// CheckFinite starts a search for values that are infinite or NaN. The caller
	// calls verdict once. It waits and returns the index of the last such value,
	// or -1 if there is none.
	CheckFinite(addr uintptr, n int) (verdict func() (last int, err error), err error)
}

// OnDevice returns the n values that start at addr on d.
func OnDevice(d Device, addr uintptr, n int) Floats { return Floats{device: d, addr: addr, n: n} }

// Device returns the device that holds the values, or nil for the host.
func (f Floats) Device() Device { return f.device }

// Addr returns the device address of the first value.
func (f Floats) Addr() uintptr { return f.addr }

// Len returns the number of values.
func (f Floats) Len() int { return len(f.Host) + f.n }

// Slice returns the values in the range [i, j). The result shares memory with f.
func (f Floats) Slice(i, j int) Floats {
	if f.device == nil {
		return Floats{Host: f.Host[i:j:j]}
	}
	if i < 0 || j < i || j > f.n {
		panic(fmt.Sprintf("trainer: slice bounds [%d:%d] out of range with length %d", i, j, f.n))
	}
	return Floats{device: f.device, addr: f.addr + uintptr(4*i), n: j - i}
}

// isSameMemory reports whether f and other refer to the same range of memory.
func (f Floats) isSameMemory(other Floats) bool {
	if f.Len() != other.Len() || f.addr != other.addr {
		return false
	}
	return len(f.Host) == 0 || len(other.Host) > 0 && &f.Host[0] == &other.Host[0]
}

// Read copies the values to dst, which must have the same length.
func (f Floats) Read(dst []float32) error {
	switch {
	case len(dst) != f.Len():
		return fmt.Errorf("trainer: cannot read %d values into a slice of length %d", f.Len(), len(dst))
	case f.device != nil:
		return f.device.Read(dst, f.addr)
	}
	copy(dst, f.Host)
	return nil
}

// Write copies src to the values. The lengths must be equal.
func (f Floats) Write(src []float32) error {
	switch {
	case len(src) != f.Len():
		return fmt.Errorf("trainer: cannot write %d values to a buffer of length %d", len(src), f.Len())
	case f.device != nil:
		return f.device.Write(f.addr, src)
	}
	copy(f.Host, src)
	return nil
}

// CheckFinite starts a search for values that are infinite or NaN. The caller
// calls verdict once. It returns the index of the last such value, or -1 if
// there is none.
func (f Floats) CheckFinite() (verdict func() (last int, err error), err error) {
	if f.device != nil {
		return f.device.CheckFinite(f.addr, f.n)
	}
	// Fast path: if the sum of squares is finite, so is every value. If the sum merely overflowed, the search below
	// finds nothing.
	last := len(f.Host) - 1
	if last < 0 || isFinite(vek32.Dot(f.Host, f.Host)) {
		return allFinite, nil
	}
	for last >= 0 && isFinite(f.Host[last]) {
		last--
	}
	return func() (int, error) { return last, nil }, nil
}

func allFinite() (int, error) { return -1, nil }

func isFinite(x float32) bool { return math.Float32bits(x)&0x7f800000 != 0x7f800000 }

// AllGatherer is the part of a Group that works on bytes. It needs no memory
// from Alloc.
type AllGatherer interface {
	Rank() int
	Size() int
	// AllGather returns the bytes that each rank passed, by rank. Their lengths
	// may differ. AllGather also acts as a barrier. The caller owns the result.
	AllGather(ctx context.Context, mine []byte) (all [][]byte, err error)
}

// Group is one rank's connection to the ranks that train together. Every rank
// makes the same calls in the same order, with the same lengths. If the calls
// differ, they return an error on all ranks. If a rank dies, the calls of the
// others return an error that names it.
type Group interface {
	AllGatherer
	// Alloc returns n zeros in memory that AllReduce can use without a copy.
	// After Close the memory belongs to this rank alone.
	Alloc(n int) (Floats, error)
	// AllReduce starts replacing v with its sum over all ranks. Do not use v until wait
	// returns. Every rank must call wait, which may do all the work; call it in a goroutine
	// to overlap it with computation. Calls run in the order in which they start.
	//
	// The result is bitwise identical on all ranks. Package local sums in rank order, so its
	// results are also reproducible across runs. NCCL and MPI choose their own order.
	AllReduce(ctx context.Context, v Floats) (wait func() error, err error)
	// Broadcast replaces v by the v of rank root.
	Broadcast(ctx context.Context, v Floats, root int) error
	// Fail ends the group: all calls on all ranks return an error with the
	// reason. It does nothing if err is nil or the group has failed before.
	Fail(err error)
	// Close leaves the group. It may be called twice.
	Close() error
}

// Run calls f, which is the work of one rank, and closes the group. If f fails
// or panics, Run tells the other ranks.
func Run(g Group, f func() error) (err error) {
	defer func() {
		p := recover()
		if p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		g.Fail(err)
		if closeErr := g.Close(); err == nil {
			err = closeErr
		}
		if p != nil {
			panic(p)
		}
	}()
	return f()
}

// Role says how training changes a parameter.
type Role uint8

// The roles of a parameter.
const (
	Trained Role = iota // the optimizer changes it by its gradient
	Frozen              // nothing changes it; it has no gradient
	Buffer              // the model changes it, as BatchNorm changes its running mean; it has no gradient
)

// Param is a parameter of a model. The model sets Name, Shape and Role. New
// sets Value, and Grad if the parameter is trained.
type Param struct {
	Name        string // as in PyTorch's state_dict: fc1.weight
	Shape       []int
	Role        Role // New reads it: to change it later, call New again
	Value, Grad Floats

	isLoaded        bool   // whether Load has set this parameter's values
	initialChecksum uint32 // checksum of the values that New has last initialized the parameter with
	//lint:ignore U1000 package modelstate calls its method
	stateSlot `json:"-"`
}

// stateSlot and importMark are aliases, so that the fields which embed them are unexported.
type (
	stateSlot  = modelstate.Slot
	importMark = modelstate.ImportMark
)

// Len returns the number of values: the product of the shape.
func (p *Param) Len() int {
	n := 1
	for _, d := range p.Shape {
		n *= d
	}
	return n
}

// Model computes the loss and the gradients of a batch.
//
// If its layers communicate with other ranks, as SyncBatchNorm does, it also
// has the method
//
//	StepEmpty(ctx context.Context, ready func(param int)) error
//
// It takes part in the communication of a Step without any rows, and calls
// ready as Step does. [DDP.StepEmpty] calls it.
//
// On a GPU, the parameters have no host memory. If a model panics there, as one that
// was written for CPUs does, DDP returns the panic as an error.
type Model[B any] interface {
	// Params returns the parameters in order of use, always the same slice.
	Params() []*Param
	// Init initializes the parameters deterministically from seed.
	// New and Load call it once the parameters have memory, and then overwrite the
	// values that are kept or loaded.
	Init(seed uint64) error
	// Step returns the mean loss of the batch, and adds its gradient times scale
	// to the Grad of each trained parameter. Padding doesn't count. If all rows
	// are padding, the loss is 0.
	//
	// Step calls ready(i) when the gradient of parameter i is complete, before it
	// returns and from any goroutine. It doesn't call ready for parameters that
	// the batch did not use. Training is fastest if ready is called for the last
	// parameter first.
	Step(ctx context.Context, b B, scale float64, ready func(param int)) (loss float64, err error)
}

// Optimizer updates a model's parameters from their gradients.
//
// On a GPU, an Update has no host memory, so use [Floats.Read] and [Floats.Write] instead of Floats.Host. DDP returns
// an error if a custom optimizer panics there, or if it ignores its first non-zero gradients.
type Optimizer interface {
	// Update makes one step and sets the gradients to zero.
	Update(u Update) error
	// State returns what a checkpoint needs besides the values, such as momenta.
	// Each state has one value for each trained value, in the same order. It may
	// be empty before the first Update. Restore takes what State returned.
	State() map[string]Floats
	Restore(state map[string][]float32) error
}

// Update is the input of one optimizer step.
type Update struct {
	Step        int          // steps before this one
	Value, Grad Floats       // concatenated values and gradients of all trained parameters
	Scale       float64      // the gradient is Grad times Scale
	Params      []ParamRange // the parameters to change, in order: those that have a gradient on any rank
}

// ParamRange locates a parameter in an Update: its values have the indices [From, To).
type ParamRange struct {
	Name     string
	Shape    []int
	From, To int
}

// Tensor is a named array on the host, as in a checkpoint.
type Tensor struct {
	Name  string
	Shape []int
	Data  []float32

	importMark `json:"-"`
}
