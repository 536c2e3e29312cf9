package writing

import "github.com/shardfeed/shardfeed/shards/output"

// shardBytes is the size of the values in a full shard. Tests change it.
var shardBytes = 128 << 20

// totals describes some rows: those of a block, a table or a part.
type totals struct {
	Rows  int `json:"rows"`
	Used  int `json:"used"` // rows of the source that are used up
	Bytes int `json:"bytes"`
	// Begun is set if the rows end in the middle of a row of the source. It is the number of rows that this
	// row of the source has given so far. Used doesn't count that row yet.
	Begun int `json:"begun,omitempty"`

	// Keys has the types of all rows of the part up to these. A job of the released version has Columns instead.
	output.Keys
	Columns []column `json:"columns,omitempty"`
}

// count adds the numbers of the following rows, and leaves the types as they are.
func (t *totals) count(more totals) {
	t.Rows += more.Rows
	t.Used += more.Used
	t.Bytes += more.Bytes
	if more.Used > 0 {
		t.Begun = 0
	}
	t.Begun += more.Begun
}

// full reports whether a table of this size takes no more rows. The boundaries of blocks don't matter,
// so a resumed run has the same shards.
func (j Job) full(rows, bytes int) bool {
	switch {
	case j.oneTable:
		return false
	case j.rowsPerShard > 0:
		return rows >= j.rowsPerShard
	}
	return bytes >= shardBytes
}
