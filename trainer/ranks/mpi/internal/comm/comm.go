//go:build mpi

// Package comm wraps the subset of the MPI API that package mpi needs.
package comm

/*
#include <mpi.h> // If it is missing, build with CC=mpicc.
#include <sched.h>
#include <stdint.h>

enum {
	piece = 1 << 17, // values in one call of MPI
	pieces = 4,      // how many are under way at a time
};

// These stand for the root in transfers that have none.
enum { all_reduce = -1, all_gather = -2 };

// A transfer is an all-reduce or a broadcast of many values. MPI gets it in
// pieces: while one is added up, others are sent, and its scratch memory stays
// small. An all-gather is a transfer of bytes, in one piece.
typedef struct {
	MPI_Comm comm;
	int root; // of a broadcast, or all_reduce or all_gather
	uintptr_t next; // what MPI hasn't got yet
	size_t left;
	MPI_Request running[pieces];
	int last; // whether the barrier at the end has begun
} transfer;

static void begin(transfer *t, MPI_Comm comm, int root, uintptr_t values, size_t n) {
	t->comm = comm, t->root = root, t->next = values, t->left = n, t->last = 0;
	for (int i = 0; i < pieces; i++) t->running[i] = MPI_REQUEST_NULL;
}

// start_piece gives MPI the next piece.
static int start_piece(transfer *t, MPI_Request *request) {
	int n = t->left < piece || t->root == all_gather ? t->left : piece;
	void *values = (void *)t->next;
	t->next += n * sizeof(float), t->left -= n;
	if (t->root == all_gather) return MPI_Iallgather(MPI_IN_PLACE, 0, MPI_BYTE, values, n, MPI_BYTE, t->comm, request);
	if (t->root >= 0) return MPI_Ibcast(values, n, MPI_FLOAT, t->root, t->comm, request);
	return MPI_Iallreduce(MPI_IN_PLACE, values, n, MPI_FLOAT, MPI_SUM, t->comm, request);
}

// advance works on a transfer until it has ended, or for about a millisecond.
static int advance(transfer *t, int *ended) {
	double begun = MPI_Wtime();
	for (;;) {
		int moved = 0, busy = 0;
		for (int i = 0; i < pieces; i++) {
			int error = MPI_SUCCESS, done = 1;
			if (t->running[i] != MPI_REQUEST_NULL) {
				error = MPI_Test(&t->running[i], &done, MPI_STATUS_IGNORE);
				moved |= done;
			}
			if (!error && done && t->left > 0) {
				error = start_piece(t, &t->running[i]);
				done = 0;
			}
			if (error) return error;
			busy |= !done;
		}
		if (!busy && !t->last) {
			// MPI works only while it is called. If a process left now, others might
			// wait forever for the end of its last message.
			int error = MPI_Ibarrier(t->comm, &t->running[0]);
			if (error) return error;
			t->last = busy = 1;
		}
		*ended = !busy;
		if (!busy || MPI_Wtime() - begun > 1e-3) return MPI_SUCCESS;
		if (!moved) sched_yield(); // the other ranks may need this processor
	}
}

static int init(int *provided) { return MPI_Init_thread(NULL, NULL, MPI_THREAD_SERIALIZED, provided); }
static int serialized(void) { return MPI_THREAD_SERIALIZED; }

static int split(int color, int key, MPI_Comm *comm) {
	int error = MPI_Comm_split(MPI_COMM_WORLD, color < 0 ? MPI_UNDEFINED : color, key, comm);
	if (!error && *comm != MPI_COMM_NULL) error = MPI_Comm_set_errhandler(*comm, MPI_ERRORS_RETURN);
	return error;
}

static int world_rank(int *rank) { return MPI_Comm_rank(MPI_COMM_WORLD, rank); }
static int world_size(int *size) { return MPI_Comm_size(MPI_COMM_WORLD, size); }
static int is_null(MPI_Comm comm) { return comm == MPI_COMM_NULL; }
static int whole(float *values, int n, MPI_Comm comm) {
	return MPI_Allreduce(MPI_IN_PLACE, values, n, MPI_FLOAT, MPI_SUM, comm);
}
*/
import "C"

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"time"
	"unsafe"
)

func check(call string, code C.int) error {
	if code == C.MPI_SUCCESS {
		return nil
	}
	var text [C.MPI_MAX_ERROR_STRING]C.char
	var n C.int
	C.MPI_Error_string(code, &text[0], &n)
	return fmt.Errorf("%s: %s (%d)", call, C.GoStringN(&text[0], n), code)
}

// lifecycle coordinates Init and Finalize. It is global because MPI can be initialized only once per process.
var lifecycle struct {
	sync.Mutex
	finalize    chan struct{} // closed by Finalize to trigger MPI_Finalize
	finalizeErr chan error
}

// ErrFinalized is returned by Init if MPI has already been finalized.
var ErrFinalized = errors.New("MPI was already finalized in this process and cannot be initialized again")

// Init initializes MPI, blocking until all processes in the job have called it. It returns false if MPI was already
// initialized, in which case the caller must not call Finalize.
func Init() (first bool, err error) {
	lifecycle.Lock()
	defer lifecycle.Unlock()
	var running, over C.int
	C.MPI_Initialized(&running)
	C.MPI_Finalized(&over)
	if over != 0 {
		return false, ErrFinalized
	}
	if running != 0 {
		return false, nil
	}
	begun := make(chan error)
	lifecycle.finalize, lifecycle.finalizeErr = make(chan struct{}), make(chan error, 1)
	go func() {
		runtime.LockOSThread() // MPI must be finalized on the thread that initialized it
		var provided C.int
		err := check("MPI_Init_thread", C.init(&provided))
		if err == nil && provided < C.serialized() {
			err = errors.New("the MPI library was built without thread support; " +
				"use a build that supports MPI_THREAD_SERIALIZED")
		}
		begun <- err
		<-lifecycle.finalize
		lifecycle.finalizeErr <- check("MPI_Finalize", C.MPI_Finalize())
	}()
	return true, <-begun
}

// Finalize shuts down MPI. It blocks until all processes in the job have called it or ctx is done.
func Finalize(ctx context.Context) error {
	close(lifecycle.finalize)
	select {
	case err := <-lifecycle.finalizeErr:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// World returns this process's rank in MPI_COMM_WORLD and the total number of processes.
func World() (rank, size int) {
	var r, n C.int
	C.world_rank(&r)
	C.world_size(&n)
	return int(r), int(n)
}

// Comm wraps an MPI communicator and the state of its current transfer.
type Comm struct {
	comm C.MPI_Comm
	at   C.transfer
}

// Split creates a communicator for all processes that pass the same color, ranked by key. All processes in the job
// must call it. It returns nil if color is negative.
func Split(color, key int) (*Comm, error) {
	c := new(Comm)
	if err := check("MPI_Comm_split", C.split(C.int(color), C.int(key), &c.comm)); err != nil || C.is_null(c.comm) != 0 {
		return nil, err
	}
	return c, nil
}

// Free frees the communicator. All of its processes must call it.
func (c *Comm) Free() error { return check("MPI_Comm_free", C.MPI_Comm_free(&c.comm)) }

// AllReduce replaces v with its sum over all processes in c. After an error, including cancellation of ctx, MPI can
// no longer be used and may still write to v.
func (c *Comm) AllReduce(ctx context.Context, v []float32) error {
	return c.run(ctx, "MPI_Iallreduce", C.all_reduce, unsafe.Pointer(unsafe.SliceData(v)), len(v))
}

// Broadcast replaces v with the values from process root. Errors have the same consequences as in AllReduce.
func (c *Comm) Broadcast(ctx context.Context, v []float32, root int) error {
	return c.run(ctx, "MPI_Ibcast", root, unsafe.Pointer(unsafe.SliceData(v)), len(v))
}

// AllGather gathers n bytes from each process into buf, in place. The caller must first store its contribution at
// offset rank*n. Errors have the same consequences as in AllReduce.
func (c *Comm) AllGather(ctx context.Context, buf []byte, n int) error {
	if n > math.MaxInt32 {
		return errors.New("an MPI all-gather must be smaller than 2 GiB per rank; send the data in smaller pieces")
	}
	return c.run(ctx, "MPI_Iallgather", C.all_gather, unsafe.Pointer(unsafe.SliceData(buf)), n)
}

// run calls c.transfer and waits until it finishes or ctx is done. It uses a separate goroutine, because MPI calls
// may never return if a process has died.
func (c *Comm) run(ctx context.Context, call string, root int, values unsafe.Pointer, n int) error {
	if n == 0 {
		return nil
	}
	ended := make(chan error, 1)
	go func() { ended <- c.transfer(ctx, call, root, values, n) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-ended:
		return err
	case <-time.After(20 * time.Millisecond):
		return context.Cause(ctx)
	}
}

// abandonedBuffers keeps the buffers of failed transfers pinned forever, because MPI may still write to them.
var abandonedBuffers struct {
	sync.Mutex
	pins []*runtime.Pinner
}

func (c *Comm) transfer(ctx context.Context, call string, root int, values unsafe.Pointer, n int) error {
	pin := new(runtime.Pinner)
	pin.Pin(values)
	C.begin(&c.at, c.comm, C.int(root), C.uintptr_t(uintptr(values)), C.size_t(n))
	for {
		var ended C.int
		err := check(call, C.advance(&c.at, &ended))
		if err == nil && ended != 0 {
			pin.Unpin()
			return nil
		}
		if err == nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			abandonedBuffers.Lock()
			defer abandonedBuffers.Unlock()
			abandonedBuffers.pins = append(abandonedBuffers.pins, pin)
			return err
		}
	}
}

// AllReduceWhole is like AllReduce, but uses a single blocking MPI_Allreduce call. It serves as a benchmark baseline.
func (c *Comm) AllReduceWhole(v []float32) error {
	return check("MPI_Allreduce", C.whole((*C.float)(unsafe.Pointer(&v[0])), C.int(len(v)), c.comm))
}
