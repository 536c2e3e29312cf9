package trainer

import (
	"cmp"
	"context"
	"fmt"
	"runtime/trace"
	"slices"
	"strings"
	"sync"
	"time"
)

// gradientRange locates a parameter's gradient in the flat vector that holds all gradients.
type gradientRange struct {
	ParamRange
	isTrainable bool
}

// reducer sums gradients across ranks, with one all-reduce per bucket of parameters. All ranks start the all-reduces
// in the same order, even if their gradients become ready in a different order. Each update begins with a call to
// Reset and ends with a call to Wait.
type reducer struct {
	params    []gradientRange
	grad      Floats
	allReduce func(ctx context.Context, v Floats) (wait func() error, err error)
	launcher  deviceLauncher // nil unless the all-reduces run on a device
	buckets   []bucket
	bucketOf  []int // index of each parameter's bucket; -1 if it is not trained

	mu         sync.Mutex
	isReady    []bool // whether each parameter was marked ready in the latest backward pass
	numStarted int    // number of buckets whose all-reduce has started
	err        error  // set if Ready or ReadyNoSync was called incorrectly, or an all-reduce failed to start
	waiters    sync.WaitGroup
}

// deviceLauncher is implemented by Groups that queue their collective operations on a device, such as nccl.Group.
type deviceLauncher interface {
	Launch() error
}

// bucket is a group of adjacent trainable parameters whose gradients are summed in a single all-reduce.
type bucket struct {
	params []int // parameter indices, in ascending order

	// The remaining fields describe the current update.
	numPending         int                 // number of parameters whose gradients are not ready yet
	lastNonFinite      func() (int, error) // returns the index of the last NaN or infinite value, or -1; may block
	wait               func() error        // blocks until the bucket's all-reduce has finished
	startTime, endTime time.Time
	err                error
}

// await waits for the bucket's all-reduce, and records its error and end time. The wait appears as a region in
// execution traces.
func (b *bucket) await() {
	defer trace.StartRegion(context.Background(), "shardfeed.all-reduce").End()
	b.err = b.wait()
	b.endTime = time.Now()
}

// newReducer returns a reducer for the gradients in grad. The target size is firstBucketBytes for the first bucket
// and bucketBytes for the rest. The allReduce function must start summing v across all ranks.
func newReducer(
	params []gradientRange,
	grad Floats,
	firstBucketBytes, bucketBytes int,
	allReduce func(ctx context.Context, v Floats) (wait func() error, err error),
) *reducer {
	r := &reducer{
		params:    params,
		grad:      grad,
		allReduce: allReduce,
		buckets:   planBuckets(params, firstBucketBytes, bucketBytes),
		bucketOf:  slices.Repeat([]int{-1}, len(params)),
		isReady:   make([]bool, len(params)),
	}
	for k, b := range r.buckets {
		for _, i := range b.params {
			r.bucketOf[i] = k
		}
	}
	return r
}

// planBuckets divides the trainable parameters into buckets. It starts from the last parameter, whose gradient the
// backward pass computes first.
//
// A new bucket begins when the next parameter would exceed the target size, so that small gradients can be sent while
// a large one is still being computed. As an exception, a bucket that is less than 1/16 full always accepts the next
// parameter, because a separate all-reduce would be slower.
func planBuckets(params []gradientRange, firstBucketBytes, bucketBytes int) (buckets []bucket) {
	var trained []int
	for i, p := range params {
		if p.isTrainable {
			trained = append(trained, i)
		}
	}
	bytes := func(k int) int { return 4 * (params[trained[k]].To - params[trained[k]].From) }
	targetSize := firstBucketBytes
	for end := len(trained); end > 0; {
		begin := end - 1
		size := bytes(begin)
		for begin > 0 && (size < targetSize/16 || size+bytes(begin-1) <= targetSize) {
			begin--
			size += bytes(begin)
		}
		buckets = append(buckets, bucket{params: trained[begin:end]})
		end, targetSize = begin, bucketBytes
	}
	return buckets
}

// Reset prepares the reducer for a new backward pass.
func (r *reducer) Reset() {
	clear(r.isReady)
	r.numStarted, r.err = 0, nil
	for k := range r.buckets {
		b := &r.buckets[k]
		b.numPending, b.lastNonFinite, b.err = len(b.params), nil, nil
	}
}

// ReadyNoSync records that a parameter's gradient is complete, without starting an all-reduce.
func (r *reducer) ReadyNoSync(param int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.markReady(param)
}

// Ready records that a parameter's gradient is complete, and starts any all-reduces that were waiting for it.
func (r *reducer) Ready(ctx context.Context, param int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.markReady(param) {
		r.startReadyBuckets(ctx, param)
	}
}

// markReady marks a parameter's gradient as complete, and reports whether it succeeded. It fails, leaving the reason
// in r.err, if param is invalid or already marked, or if an earlier call failed.
func (r *reducer) markReady(param int) bool {
	switch {
	case r.err != nil:
		return false
	case param < 0 || param >= len(r.params):
		r.err = fmt.Errorf("trainer: parameter index out of range: the model called ready(%d), but has %d parameters",
			param, len(r.params))
	case r.bucketOf[param] < 0:
		r.err = fmt.Errorf("trainer: the model called ready() for parameter %s, which is not trainable; "+
			"call it only for parameters whose Role is Trained", r.params[param].Name)
	case r.isReady[param]:
		r.err = fmt.Errorf("trainer: the model marked parameter %s as ready twice in one step", r.params[param].Name)
	default:
		r.isReady[param] = true
	}
	return r.err == nil
}

// startReadyBuckets decrements the pending count of param's bucket, and then starts all-reduces in bucket order until
// it reaches an incomplete bucket. r.mu must be held.
func (r *reducer) startReadyBuckets(ctx context.Context, param int) {
	r.buckets[r.bucketOf[param]].numPending--
	for r.numStarted < len(r.buckets) && r.buckets[r.numStarted].numPending == 0 {
		b := &r.buckets[r.numStarted]
		var err error
		if b.wait, err = r.startAllReduce(ctx, b); err != nil {
			r.err = r.bucketError(b, err)
			return
		}
		b.startTime = time.Now()
		// An all-reduce may make progress only inside its wait function, so call that in a goroutine to overlap it
		// with the backward pass. The last bucket needs no goroutine. On CPUs, the backward pass is over by then, and
		// Wait handles it. A GPU is still running the backward pass, so Launch queues the all-reduce behind it now.
		r.numStarted++
		if r.numStarted < len(r.buckets) {
			r.waiters.Go(b.await)
		} else if r.launcher != nil {
			if err := r.launcher.Launch(); err != nil {
				r.err = cmp.Or(r.Wait(), err) // Wait names the first bucket that has failed
			}
		}
	}
}

// gradients returns the slice of the gradient vector that belongs to bucket b.
func (r *reducer) gradients(b *bucket) Floats {
	return r.grad.Slice(r.params[b.params[0]].From, r.params[b.params[len(b.params)-1]].To)
}

// startAllReduce starts summing b's gradients across ranks. It first starts a check for NaN and infinite values,
// because the sum would spread them to all ranks and hide their origin.
func (r *reducer) startAllReduce(ctx context.Context, b *bucket) (wait func() error, err error) {
	v := r.gradients(b)
	if b.lastNonFinite, err = v.CheckFinite(); err != nil {
		return nil, err
	}
	return r.allReduce(ctx, v)
}

// NonFiniteParam returns the 1-based index of the last parameter whose gradient on this rank contains NaN or
// infinity, or 0 if all gradients are finite.
func (r *reducer) NonFiniteParam() (int, error) {
	for k := range r.buckets {
		b := &r.buckets[k]
		if b.lastNonFinite == nil {
			continue
		}
		last, err := b.lastNonFinite()
		if err != nil {
			return 0, r.bucketError(b, err)
		}
		last += r.params[b.params[0]].From
		for _, i := range slices.Backward(b.params) {
			if last >= r.params[i].From {
				return i + 1, nil
			}
		}
	}
	return 0, nil
}

// Finish starts the remaining all-reduces. They are needed even for parameters that the latest backward pass did not
// use, because earlier passes may have accumulated gradients for them.
func (r *reducer) Finish(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k := range r.buckets {
		for _, i := range r.buckets[k].params {
			if !r.isReady[i] && r.err == nil {
				r.isReady[i] = true
				r.startReadyBuckets(ctx, i)
			}
		}
	}
	return r.err
}

// Wait blocks until all gradients have been summed across ranks. Call it once, after all buckets have started.
func (r *reducer) Wait() error {
	r.buckets[len(r.buckets)-1].await()
	r.waiters.Wait()
	for k := range r.buckets {
		if b := &r.buckets[k]; b.err != nil {
			return r.bucketError(b, b.err)
		}
	}
	return nil
}

// bucketError wraps err with the names of the parameters in bucket b.
func (r *reducer) bucketError(b *bucket, err error) error {
	names := make([]string, len(b.params))
	for k, i := range b.params {
		names[k] = r.params[i].Name
	}
	return fmt.Errorf("trainer: failed to average the gradients of %s: %w", joinNames(names), err)
}

// deviceClock is implemented by Groups that time their all-reduces on the device, such as nccl.Group.
type deviceClock interface {
	DeviceTimes(v Floats) (started, ended time.Time)
}

// UseDeviceClock replaces the buckets' host timestamps with device timestamps. It returns the end of the backward
// pass, taken as the start of the last all-reduce. Host timestamps are far too early, because the host only enqueues
// work for the device.
func (r *reducer) UseDeviceClock(clock deviceClock) (backwardEnd time.Time) {
	var ended time.Time
	for k := range r.buckets {
		b := &r.buckets[k]
		if v := r.gradients(b); v.Len() > 0 { // an empty bucket takes no time
			backwardEnd, ended = clock.DeviceTimes(v)
		}
		b.startTime, b.endTime = backwardEnd, ended
	}
	return backwardEnd
}

// Durations returns the total time spent in all-reduces, and the exposed part of that time, which came after
// backwardEnd. It assumes that the all-reduces run sequentially.
func (r *reducer) Durations(backwardEnd time.Time) (total, exposed time.Duration) {
	var prevEnd time.Time // end time of the previous bucket
	for _, b := range r.buckets {
		begin := b.startTime
		if prevEnd.After(begin) {
			begin = prevEnd
		}
		prevEnd = b.endTime
		total += b.endTime.Sub(begin)
		if begin.Before(backwardEnd) {
			begin = backwardEnd
		}
		exposed += max(0, b.endTime.Sub(begin))
	}
	return total, exposed
}

// joinNames formats names as a comma-separated list for an error message, truncating long lists.
func joinNames(names []string) string {
	const maxNames = 8
	if more := len(names) - maxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), more)
	}
	return strings.Join(names, ", ")
}
