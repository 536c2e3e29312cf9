package loader

// Add adds s to the loader's statistics. Use it to account for batches of the same data that were fetched without l.
func (l *Loader[T]) Add(s Stats) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.totals.Steps += s.Steps
	l.totals.Samples += s.Samples
	l.totals.Bytes += s.Bytes
	l.totals.Fetch += s.Fetch
	l.totals.Idle += s.Idle
	l.totals.Wait += s.Wait
	l.totals.Work += s.Work
	l.readySum += s.Ready * float64(s.Steps) // s.Ready is a mean per step
}
