package trainer

import (
	"context"
	"fmt"
	"runtime/trace"
	"slices"
	"strings"
	"sync"
	"time"
)

// gradient is the range of a parameter's gradient in the memory of all
// gradients.
type gradient struct {
	ParamRange
	trained bool
}

// reduction sums the gradients of an update over all ranks, in buckets. All
// ranks start the all-reduces in the same order, even if gradients become ready
// in another one. Each update uses it from Reset to Wait.
type reduction struct {
	params   []gradient
	grad     Floats
	sum      func(ctx context.Context, v Floats) (wait func() error, err error)
	buckets  []bucket
	bucketOf []int // index of each parameter's bucket; -1 if it is not trained

	mu      sync.Mutex
	done    []bool // by parameter: whether it was ready in the last pass
	started int    // number of buckets whose all-reduce has started
	misuse  error  // a wrong call of Ready or ReadyNoSync, or the error of an all-reduce that did not start
	waiters sync.WaitGroup
}

// bucket is a group of neighboring trained parameters whose gradients are
// summed together.
type bucket struct {
	params []int // indexes, ascending

	// The rest belongs to one update.
	missing        int                 // parameters that are not ready
	lastNonFinite  func() (int, error) // waits for the last value that is not finite; -1 if there is none
	wait           func() error        // for the all-reduce
	started, ended time.Time
	err            error
}

// await waits for the all-reduce of a bucket, in a region for go tool trace.
func (b *bucket) await() {
	defer trace.StartRegion(context.Background(), "shardfeed.all-reduce").End()
	b.err = b.wait()
	b.ended = time.Now()
}

// newReduction plans the buckets of the trained parameters. The first bucket
// has room for first bytes, the others for rest bytes. sum starts to sum v over
// all ranks.
func newReduction(params []gradient, grad Floats, first, rest int, sum func(ctx context.Context, v Floats) (wait func() error, err error)) *reduction {
	r := &reduction{params: params, grad: grad, sum: sum, buckets: planBuckets(params, first, rest), bucketOf: slices.Repeat([]int{-1}, len(params)), done: make([]bool, len(params))}
	for k, b := range r.buckets {
		for _, i := range b.params {
			r.bucketOf[i] = k
		}
	}
	return r
}

// planBuckets divides the trained parameters into buckets. It starts with the last
// parameter, since the backward pass completes that first.
//
// A bucket is closed before a parameter that would make it too large. So small
// gradients are sent while a large one is still being computed. But a bucket
// that is less than 1/16 full takes the parameter as well, because a separate
// all-reduce would take longer.
func planBuckets(params []gradient, first, rest int) (buckets []bucket) {
	var trained []int
	for i, p := range params {
		if p.trained {
			trained = append(trained, i)
		}
	}
	bytes := func(k int) int { return 4 * (params[trained[k]].To - params[trained[k]].From) }
	room := first
	for end := len(trained); end > 0; {
		begin := end - 1
		size := bytes(begin)
		for begin > 0 && (size < room/16 || size+bytes(begin-1) <= room) {
			begin--
			size += bytes(begin)
		}
		buckets = append(buckets, bucket{params: trained[begin:end]})
		end, room = begin, rest
	}
	return buckets
}

// Reset starts a pass.
func (r *reduction) Reset() {
	clear(r.done)
	r.started, r.misuse = 0, nil
	for k := range r.buckets {
		b := &r.buckets[k]
		b.missing, b.lastNonFinite, b.err = len(b.params), nil, nil
	}
}

// ReadyNoSync records that the gradient of a parameter is complete, in a pass without
// communication.
func (r *reduction) ReadyNoSync(param int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mark(param)
}

// Ready records that the gradient of a parameter is complete, and starts the
// all-reduce of its bucket if it was the last one.
func (r *reduction) Ready(ctx context.Context, param int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mark(param) {
		r.complete(ctx, param)
	}
}

// mark records that a parameter is ready. It returns false after a wrong call.
func (r *reduction) mark(param int) bool {
	switch {
	case r.misuse != nil:
		return false
	case param < 0 || param >= len(r.params):
		r.misuse = fmt.Errorf("trainer: parameter index out of range: the model called ready(%d), but has %d parameters",
			param, len(r.params))
	case r.bucketOf[param] < 0:
		r.misuse = fmt.Errorf("trainer: the model called ready() for parameter %s, which is not trainable; "+
			"call it only for parameters whose Role is Trained", r.params[param].Name)
	case r.done[param]:
		r.misuse = fmt.Errorf("trainer: the model marked parameter %s as ready twice in one step", r.params[param].Name)
	default:
		r.done[param] = true
	}
	return r.misuse == nil
}

// complete counts a ready parameter, and starts the all-reduces of all buckets
// that are complete and next in order. The caller holds mu.
func (r *reduction) complete(ctx context.Context, param int) {
	r.buckets[r.bucketOf[param]].missing--
	for r.started < len(r.buckets) && r.buckets[r.started].missing == 0 {
		b := &r.buckets[r.started]
		var err error
		if b.wait, err = r.start(ctx, b); err != nil {
			r.misuse = r.bucketError(b, err)
			return
		}
		b.started = time.Now()
		// An all-reduce may run only while it is waited for, so a goroutine waits
		// beside the backward pass. The last bucket needs none: the backward pass
		// has ended by then, and Wait takes it.
		r.started++
		if r.started < len(r.buckets) {
			r.waiters.Go(b.await)
		}
	}
}

// values returns the gradients of a bucket.
func (r *reduction) values(b *bucket) Floats {
	return r.grad.Slice(r.params[b.params[0]].From, r.params[b.params[len(b.params)-1]].To)
}

// start starts the all-reduce of a bucket. It looks for values that are not
// finite before that: afterwards all ranks would have them.
func (r *reduction) start(ctx context.Context, b *bucket) (wait func() error, err error) {
	v := r.values(b)
	if b.lastNonFinite, err = v.CheckFinite(); err != nil {
		return nil, err
	}
	return r.sum(ctx, v)
}

// NonFiniteParam returns 1 + the last parameter whose gradient on this rank is not finite,
// or 0 if all are finite.
func (r *reduction) NonFiniteParam() (int, error) {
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

// Finish starts the remaining all-reduces. Parameters that the last pass did
// not use may have gradients from earlier passes.
func (r *reduction) Finish(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k := range r.buckets {
		for _, i := range r.buckets[k].params {
			if !r.done[i] && r.misuse == nil {
				r.done[i] = true
				r.complete(ctx, i)
			}
		}
	}
	return r.misuse
}

// Wait returns when all gradients are summed over all ranks. Call it only after
// Finish has succeeded.
func (r *reduction) Wait() error {
	r.buckets[len(r.buckets)-1].await()
	r.waiters.Wait()
	for k := range r.buckets {
		if b := &r.buckets[k]; b.err != nil {
			return r.bucketError(b, b.err)
		}
	}
	return nil
}

// bucketError adds the parameters of the bucket to an error.
func (r *reduction) bucketError(b *bucket, err error) error {
	names := make([]string, len(b.params))
	for k, i := range b.params {
		names[k] = r.params[i].Name
	}
	return fmt.Errorf("trainer: failed to average the gradients of %s: %w", joinNames(names), err)
}

// deviceClock is a Group that times its all-reduces on a device, as the Group of package nccl does.
type deviceClock interface {
	DeviceTimes(v Floats) (started, ended time.Time)
}

// UseClock replaces the host's times of the buckets, and returns the end of the backward
// pass: the time when the last bucket was complete. The host only queues a device's work,
// so by its clock the backward pass ends far too early.
func (r *reduction) UseClock(clock deviceClock) (computed time.Time) {
	var ended time.Time
	for k := range r.buckets {
		b := &r.buckets[k]
		if v := r.values(b); v.Len() > 0 { // an empty bucket takes no time
			computed, ended = clock.DeviceTimes(v)
		}
		b.started, b.ended = computed, ended
	}
	return computed
}

// Times returns how long the all-reduces took, and how much of that was after
// the given time. Buckets run one after the other.
func (r *reduction) Times(computed time.Time) (all, after time.Duration) {
	var before time.Time // the end of the bucket before
	for _, b := range r.buckets {
		begin := b.started
		if before.After(begin) {
			begin = before
		}
		before = b.ended
		all += b.ended.Sub(begin)
		if begin.Before(computed) {
			begin = computed
		}
		after += max(0, b.ended.Sub(begin))
	}
	return all, after
}

// joinNames joins names for an error, and shortens long lists.
func joinNames(names []string) string {
	const most = 8
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}
