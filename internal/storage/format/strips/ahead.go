package strips

// Ahead lists upcoming rows to prefetch while the current rows are copied. A CPU core can only have a few cache
// misses outstanding, so the prefetches are spread evenly over the copy.
type Ahead struct {
	Rows []Row
	Size int // number of bytes to prefetch from each row
}

// pace returns how many rows to prefetch per step in order to cover a.Rows in the given number of steps.
func (a Ahead) pace(steps int) int { return (len(a.Rows) + steps - 1) / steps }

// interleave splits [0, n) into consecutive ranges and calls f on each one. Before each call, it prefetches the next
// portion of a.Rows into the CPU cache.
func (a Ahead) interleave(n int, f func(begin, end int)) {
	const lines = 32 // target number of cache lines to prefetch per step
	steps := max(1, min(n, len(a.Rows)*(a.Size/cacheLine+1)/lines))
	rows, pace, left := (n+steps-1)/steps, a.pace(steps), a.Rows
	for begin := 0; begin < n; begin += rows {
		count := min(pace, len(left))
		Prefetch(left[:count], a.Size)
		left = left[count:]
		f(begin, min(n, begin+rows))
	}
}

// cacheLine is the size of a CPU cache line in bytes.
const cacheLine = 64
