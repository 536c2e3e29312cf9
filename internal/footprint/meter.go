package footprint

import (
	"iter"
	"slices"
)

const (
	// Approximate size of the metadata per chunk and per table, in bytes.
	chunkOverhead, tableOverhead = 2 << 10, 8 << 10

	// Peak simulates samplesPerChunk samples per chunk, within the limits below.
	samplesPerChunk        = 64
	minSamples, maxSamples = 1 << 14, 1 << 18
	minSteps               = 8

	// A chunk is considered unneeded during a gap between reads that exceeds longGap times the mean gap. Such gaps do
	// not occur by chance: one lane has finished with the chunk, and another has yet to start on it.
	longGap = 16
	// If chunks are read fewer than fewReads times on average, the sampling order has not yet revisited most of them.
	fewReads = 8
)

// Meter estimates how much cache space a sampling order needs for a set of tables.
type Meter struct {
	Total int64 // total size of all tables, in bytes

	fixedBytes int64   // bytes of metadata that are never evicted
	chunks     []Chunk // the chunks of all tables, without duplicates
	ends       [][]int // for each table, the exclusive end row of each chunk
	ids        [][]int // for each table, the index of each chunk in chunks
}

// NewMeter returns a Meter for the given tables. Nil tables use no cache space.
func NewMeter(tables []Table) *Meter {
	m := &Meter{ends: make([][]int, len(tables)), ids: make([][]int, len(tables))}
	byTable := make([][]Chunk, len(tables))
	count := 0
	for i, t := range tables {
		if t != nil {
			m.fixedBytes += tableOverhead
			byTable[i] = t.Chunks()
			count += len(byTable[i])
		}
	}
	m.chunks = make([]Chunk, 0, count) // preallocate: there may be 100,000, and this delays the first batch
	ids := make(map[string]int, count)
	for i, chunks := range byTable {
		m.ends[i] = make([]int, len(chunks))
		m.ids[i] = make([]int, len(chunks))
		end := 0
		for k, c := range chunks {
			id, shared := ids[c.Dir]
			if !shared {
				id = len(m.chunks)
				ids[c.Dir] = id
				c.Bytes += chunkOverhead
				m.chunks = append(m.chunks, c)
				m.Total += c.Bytes
			}
			end += c.Rows
			m.ends[i][k] = end
			m.ids[i][k] = id
		}
	}
	m.Total += m.fixedBytes
	return m
}

// Rows calls visit with the table index and row number of each row that the given samples need.
type Rows func(samples []int, visit func(table, row int))

// Peak returns the cache size in bytes that is needed so that no chunk is evicted while it is being read. steps
// yields the samples of each step, for all ranks that share the cache. For a long epoch, Peak examines only the first
// steps.
func (m *Meter) Peak(steps iter.Seq[[]int], rows Rows) int64 {
	reads := make([][]int, len(m.chunks)) // for each chunk, the steps in which it is read
	step, samples := 0, 0
	record := func(table, row int) {
		if i, _ := slices.BinarySearch(m.ends[table], row+1); i < len(m.ids[table]) {
			id := m.ids[table][i]
			reads[id] = append(reads[id], step)
		}
	}
	sampleLimit := min(max(samplesPerChunk*len(m.chunks), minSamples), maxSamples)
	for stepSamples := range steps {
		if step >= minSteps && samples >= sampleLimit {
			if m.isScattered(reads) {
				return m.Total
			}
			break
		}
		rows(stepSamples, record)
		samples += len(stepSamples)
		step++
	}

	change := make([]int64, step+1) // change in the needed bytes at the start of each step
	for id, steps := range reads {
		for first, last := range splitAtGaps(steps) {
			change[first] += m.chunks[id].Bytes
			change[last+1] -= m.chunks[id].Bytes
		}
	}
	var needed, peak int64
	for _, bytes := range change {
		needed += bytes
		peak = max(peak, needed)
	}
	return m.fixedBytes + peak
}

// isScattered reports whether only a few rows were read from each accessed chunk, which is typical of a shuffle over
// very many chunks. reads[i] has one element per row read from chunk i.
func (m *Meter) isScattered(reads [][]int) bool {
	touched, read, rows := 0, 0, 0
	for id, steps := range reads {
		if len(steps) > 0 {
			touched++
			read += len(steps)
			rows += m.chunks[id].Rows
		}
	}
	return read < fewReads*touched && 2*read < rows
}

// splitAtGaps splits the sorted step numbers at unusually long gaps, and yields the first and last step of each
// resulting run.
func splitAtGaps(steps []int) iter.Seq2[int, int] {
	return func(yield func(first, last int) bool) {
		if len(steps) == 0 {
			return
		}
		first, last := steps[0], steps[len(steps)-1]
		maxGap := max(minSteps, longGap*(last-first)/len(steps))
		for i, step := range steps[1:] {
			if previous := steps[i]; step-previous > maxGap {
				if !yield(first, previous) {
					return
				}
				first = step
			}
		}
		yield(first, last)
	}
}
