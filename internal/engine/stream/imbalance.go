package stream

import "sync"

// This file compares how many rows different groups of files yield per byte. It serves only the warning about rows
// that repeat early (repeats.go).
//
// The files of a stream are divided into groups of about equal bytes, which are read in parallel. One reading of a
// group is a pass. A filter or a difference in compression can make one group yield far fewer rows than another.

const (
	// countRatioThreshold is the threshold of the warning: one group yields this many times the rows per byte of
	// another.
	countRatioThreshold = 1.5
	// estimateRatioThreshold is the higher threshold for rates that are estimated from a part of the files.
	estimateRatioThreshold = 2
	// significantRows is the least number of rows to compare. Smaller counts may differ by chance.
	significantRows = 100
)

// fileGroupStats records how many output rows a group of files has produced so far in one pass, for detecting
// unbalanced groups.
//
// Once a group has been read completely, its exact row count is used. To warn sooner, its rows per byte are also
// estimated from the part read so far.
type fileGroupStats struct {
	// These fields are for the exact count.
	storedBytes int64 // the size of the group's files
	rows        int   // the rows known so far, which may include those from before a resume
	complete    bool  // whether the pass has ended, so that rows is the exact count

	// These fields are for the estimate.
	sampleRows  int     // the rows that this process has produced in the pass
	sampleBytes int64   // the decoded size of the input for those rows
	coverage    float64 // the fraction of the group that the sample is assumed to be typical of, up to 1
}

// hasMuchLowerYield reports whether g's files produce far fewer rows per byte than other's.
func (g fileGroupStats) hasMuchLowerYield(other fileGroupStats) bool {
	return g.hasMuchLowerExactYield(other) || g.hasMuchLowerEstimatedYield(other)
}

// hasMuchLowerExactYield reports whether g's files have been read completely and produced far fewer rows per byte than
// other's. other need not be complete, since its count can only grow.
func (g fileGroupStats) hasMuchLowerExactYield(other fileGroupStats) bool {
	if !g.complete || other.rows < significantRows {
		return false
	}
	// Allow for chance with a margin of some rows.
	const noiseMargin = significantRows / 4
	expected := float64(g.rows) * float64(other.storedBytes) / float64(g.storedBytes) // other's rows at the rate of g
	return float64(other.rows) >= countRatioThreshold*expected+noiseMargin
}

// hasMuchLowerEstimatedYield reports whether g's files appear to produce far fewer rows per byte than other's, judging
// by the data read so far. It returns false if either sample is too small.
func (g fileGroupStats) hasMuchLowerEstimatedYield(other fileGroupStats) bool {
	if g.sampleBytes == 0 || other.sampleBytes == 0 {
		return false
	}
	rate := float64(g.sampleRows) / float64(g.sampleBytes)
	otherRate := float64(other.sampleRows) / float64(other.sampleBytes)
	// Both samples must be large enough. The sample of g may rightly have no rows, so judge it by the rows that it
	// would have at the rate of other.
	expected := otherRate * float64(g.sampleBytes)
	if other.sampleRows < significantRows/3 || expected < significantRows {
		return false
	}
	// To be conservative, apply each group's rate only to the fraction that it covers, and assume the mean rate for the
	// rest. With a mean of 10 and a coverage of 0.25, a rate of 2 becomes 10 + 0.25*(2-10) = 8.
	mean := (g.coverage*rate + other.coverage*otherRate) / (g.coverage + other.coverage)
	rate = mean + g.coverage*(rate-mean)
	otherRate = mean + other.coverage*(otherRate-mean)
	return otherRate >= estimateRatioThreshold*rate
}

// imbalanceDetector detects when the groups of files read by one rank produce very different numbers of rows per byte.
type imbalanceDetector struct {
	mu     sync.Mutex
	groups map[int]fileGroupStats // the latest statistics by group index; complete ones are never replaced
	warned bool
}

// record stores stats for the given file group and reports whether the caller should warn. It returns true only the
// first time that one group produces far fewer rows per byte than another.
func (d *imbalanceDetector) record(group int, stats fileGroupStats) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.warned || d.groups[group].complete {
		return false
	}
	if d.groups == nil {
		d.groups = map[int]fileGroupStats{}
	}
	d.groups[group] = stats
	for number, other := range d.groups {
		if number != group && (stats.hasMuchLowerYield(other) || other.hasMuchLowerYield(stats)) {
			d.warned = true
		}
	}
	return d.warned
}
