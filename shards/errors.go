package shards

import (
	"github.com/shardfeed/shardfeed/internal/storage"
)

// LostError is returned for rows whose file no longer exists, while other files of the table still do.
// An outage, denied access, a missing bucket and an unmounted directory cause different errors.
//
// The remaining rows keep their indices and can still be read. Package pipeline replaces lost rows with other rows,
// up to the limit set by Options.SkipBad. With the sampling orders "shuffled" and "torch", replacements come from all
// other shards. With other orders, they come from a single shard, chosen again in each epoch, so that a machine
// downloads only one shard in place of the lost one. A replacement comes from the same source of a mixture, and
// respects selections and weights.
//
// Small files that are fetched together are lost together, up to 128 MiB in a remote media directory. Packed rows
// can be replaced only if the machine has packed the data before, or if the sequence lengths are stored. Rows that
// are grouped into buckets cannot be replaced.
//
// File names the file, and Err is the cause. The rows from First to End-1 are lost.
type LostError = storage.LostError

// SplitError is returned by [Open] when a dataset has several splits, such as training and test data, and none was
// selected. Its field Splits maps each split name, such as "train", to the path that opens it. Options.Split accepts
// the same names.
type SplitError = storage.SplitError
