package strips

// Ahead lists rows that are prefetched while others are copied. A core can wait for only a few
// cache lines at once, so the prefetches are spread evenly over the copying.
type Ahead struct {
	Rows []Row
	Size int // of each row
}

// pace returns how many rows to prefetch in each of some steps.
func (a Ahead) pace(steps int) int { return (len(a.Rows) + steps - 1) / steps }

// during calls f for pieces of n rows, and prefetches before each.
func (a Ahead) during(n int, f func(begin, end int)) {
	const lines = 32 // that are prefetched at once
	steps := max(1, min(n, len(a.Rows)*(a.Size/line+1)/lines))
	rows, pace, left := (n+steps-1)/steps, a.pace(steps), a.Rows
	for begin := 0; begin < n; begin += rows {
		some := min(pace, len(left))
		Prefetch(left[:some], a.Size)
		left = left[some:]
		f(begin, min(n, begin+rows))
	}
}

// line is the size of a cache line.
const line = 64
