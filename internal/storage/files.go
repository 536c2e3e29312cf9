package storage

import "iter"

// Files yields the name and size of each data file, in row order. The results are the same on every machine,
// with or without an index. Names are relative to the dataset's directory or prefix or, for a glob pattern,
// to the directory of the first match.
func (t *Table) Files() iter.Seq2[string, int64] { return t.files }
