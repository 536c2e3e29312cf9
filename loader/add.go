package loader

// Add adds s to the loader's statistics. Use it to account for batches of the same data that were fetched without l.
func (l *Loader[T]) Add(s Stats) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stats.Steps += s.Steps
	l.stats.Samples += s.Samples
	l.stats.Bytes += s.Bytes
	l.stats.Fetch += s.Fetch
	l.stats.Idle += s.Idle
	l.stats.Wait += s.Wait
	l.stats.Work += s.Work
	l.stats.Ready += s.Ready * float64(s.Steps) // s.Ready is a mean, but l.stats.Ready is a sum
}
