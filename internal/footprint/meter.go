package footprint

import (
	"iter"
	"slices"
)

const (
	// The metadata of a chunk and of a table takes about this many bytes.
	chunkOverhead, tableOverhead = 2 << 10, 8 << 10

	// Peak looks at this many samples for each chunk, within bounds.
	samplesPerChunk        = 64
	minSamples, maxSamples = 1 << 14, 1 << 18
	minSteps               = 8

	// A chunk isn't needed during a gap between its reads that is this many times their mean
	// distance. Chance makes no such gaps: there, one lane has finished and another will begin.
	longGap = 16
	// If chunks are read fewer times than this on average, the order hasn't come back to most yet.
	fewReads = 8
)

// Meter measures orders over some tables.
type Meter struct {
	Total int64 // the bytes of all tables

	fixed  int64   // the bytes that are never evicted
	chunks []Chunk // of all tables; those that two tables share come once
	ends   [][]int // for each table, the end of each chunk's rows
	ids    [][]int // for each table, the index of each chunk in chunks
}

// NewMeter returns a meter for some tables. Those that are nil take no room.
func NewMeter(tables []Table) *Meter {
	m := &Meter{ends: make([][]int, len(tables)), ids: make([][]int, len(tables))}
	byTable := make([][]Chunk, len(tables))
	count := 0
	for i, t := range tables {
		if t != nil {
			m.fixed += tableOverhead
			byTable[i] = t.Chunks()
			count += len(byTable[i])
		}
	}
	m.chunks = make([]Chunk, 0, count) // there may be 100,000, and the first batch waits for this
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
	m.Total += m.fixed
	return m
}

// Rows calls visit with each row that some samples need, and with the index of its table.
type Rows func(samples []int, visit func(table, row int))

// Peak returns the most bytes that must be in the cache at a time, so that no chunk is evicted while
// it is being read. steps yields the samples of each step, for all ranks that share the cache. Peak
// takes only the first steps of a long epoch.
func (m *Meter) Peak(steps iter.Seq[[]int], rows Rows) int64 {
	reads := make([][]int, len(m.chunks)) // the step of each read, by chunk
	step, samples := 0, 0
	record := func(table, row int) {
		if i, _ := slices.BinarySearch(m.ends[table], row+1); i < len(m.ids[table]) {
			id := m.ids[table][i]
			reads[id] = append(reads[id], step)
		}
	}
	enough := min(max(samplesPerChunk*len(m.chunks), minSamples), maxSamples)
	for some := range steps {
		if step >= minSteps && samples >= enough {
			if m.scattered(reads) {
				return m.Total
			}
			break
		}
		rows(some, record)
		samples += len(some)
		step++
	}

	change := make([]int64, step+1) // of the needed bytes, at the start of each step
	for id, steps := range reads {
		for first, last := range runs(steps) {
			change[first] += m.chunks[id].Bytes
			change[last+1] -= m.chunks[id].Bytes
		}
	}
	var needed, peak int64
	for _, bytes := range change {
		needed += bytes
		peak = max(peak, needed)
	}
	return m.fixed + peak
}

// scattered reports whether the reads have only touched their chunks, as a shuffle of very many does.
func (m *Meter) scattered(reads [][]int) bool {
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

// runs yields the first and the last of each run of ascending steps without a long gap.
func runs(steps []int) iter.Seq2[int, int] {
	return func(yield func(first, last int) bool) {
		if len(steps) == 0 {
			return
		}
		first, last := steps[0], steps[len(steps)-1]
		long := max(minSteps, longGap*(last-first)/len(steps))
		for i, step := range steps[1:] {
			if previous := steps[i]; step-previous > long {
				if !yield(first, previous) {
					return
				}
				first = step
			}
		}
		yield(first, last)
	}
}
