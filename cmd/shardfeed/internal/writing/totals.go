package writing

import "github.com/shardfeed/shardfeed/internal/storage/write/output"

// shardBytes is the default amount of data per shard. It is a variable so that tests can change it.
var shardBytes = 128 << 20

// totals holds the row counts, byte size and column types of a range of output rows.
type totals struct {
	Rows  int `json:"rows"`
	Used  int `json:"used"` // number of source rows fully consumed
	Bytes int `json:"bytes"`
	// Begun is nonzero if the range ends partway through the output of one source row. It is the number of output
	// rows written for that source row so far. Used does not include that source row.
	Begun int `json:"begun,omitempty"`

	// Keys holds the column types inferred from all rows up to the end of the range.
	output.Keys
}

// addCounts adds the row and byte counts of next, which must describe the rows immediately after t. It does not
// change the column types.
func (t *totals) addCounts(next totals) {
	t.Rows += next.Rows
	t.Used += next.Used
	t.Bytes += next.Bytes
	if next.Used > 0 {
		t.Begun = 0
	}
	t.Begun += next.Begun
}

// isTableFull reports whether a table with the given row count and byte size has reached the shard size limit. The
// result does not depend on how the input is batched, so a resumed run produces the same shards.
func (j Job) isTableFull(rows, bytes int) bool {
	if j.rowsPerShard > 0 {
		return rows >= j.rowsPerShard
	}
	return bytes >= shardBytes
}
