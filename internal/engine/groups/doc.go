// Package groups plans which documents make up each packed row or bucket.
//
// A document is a row of the data, of which this package knows only the length. A group is a packed
// row, or a bucket of rows with similar lengths. A [Plan] numbers the groups, and [Plan.Group] returns
// the pieces of any one. So a sampler can shuffle packed rows like any other samples, and a resume
// needs no half-filled row. Package view reads the tokens.
//
// # Strategies
//
// Take five documents, A to E, with 5, 10, 3, 1 and 4 tokens, and write B:0-3 for the first 3 tokens of B.
// For a size of 8 tokens per row, the two packing strategies give these rows:
//
//	Concat:   [A B:0-3]  [B:3-10 C:0-1]  [C:1-3 D E]
//	BestFit:  [B:0-8]    [A C]           [E B:8-10 D]
//
// [Concat] joins the documents in their order, and splits them wherever a row ends. [BestFit] splits
// only documents that are longer than a row. It takes the pieces from the longest to the shortest, and
// puts each into the fullest row that has room.
//
// [Buckets] also starts with the longest document. It adds documents to a bucket as long as they fit
// the size when all are padded to the longest. For a size of 10, that gives [B], [A E] and [C D].
// [GivenLengths] (given.go) does the same for lengths that aren't whole numbers.
//
// The groups are a function of the lengths, the sizes of the shards, the strategy and the size. They
// don't depend on the run's seed or ranks. Saved positions rely on that, so no detail may change.
//
// # Windows
//
// Documents are packed within windows. A window is one shard, a few small neighboring shards, or a
// piece of a huge one: see Config.splitIntoWindows. No group crosses a window. So a machine that reads only some
// shards needs only the lengths in their windows, and sampling orders treat each window as a shard.
// Buckets must sort all documents, so they have a single window.
//
// To number the groups, [Open] needs only the [Counts]: how many groups each window has. There are two
// ways to get them:
//
//   - If Config.Stored has a histogram of lengths for each shard, Open computes the counts from those,
//     and reads no document. Group plans each window on first use, and checks it against its counts.
//   - Otherwise Open reads all lengths and plans all windows at once. One process on each machine does
//     that under a lock, and the others wait for it.
//
// # Storage
//
// A process keeps only the counts in memory. The groups are in the disk cache, in one file for
// each window (store.go, windowfile.go). Each group has a checksum. If a file is missing or corrupt, Group plans its
// window again, with the same result. If the cache can't be written, or with Config.InMemory, the
// groups stay in memory.
//
// Streams use none of this storage. They pack the documents that they hold with [Strategy.Rows].
package groups
