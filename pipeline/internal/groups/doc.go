// Package groups plans which documents make up each packed row or bucket.
//
// A document is a row of the data, of which this package knows only the length. A group is a packed
// row, or a bucket of rows with similar lengths. A [Plan] numbers the groups, and [Plan.Group] returns
// the pieces of any one. So a sampler can shuffle packed rows like any other samples, and a resume
// needs no half-filled row. Package view reads the tokens.
//
// # Strategies
//
// Take five documents, A to E, with 5, 10, 3, 1 and 4 tokens. For rows of 8 tokens, strategy.go gives:
//
//	Concat:   [A B:0-3]  [B:3-10 C:0-1]  [C:1-3 D E]
//	BestFit:  [B:0-8]    [A C]           [E B:8-10 D]
//
// [Concat] joins the documents in their order, and splits them wherever a row ends. [BestFit] splits
// only documents that are longer than a row. It takes the pieces from the longest to the shortest, and
// puts each into the fullest row that has room. [Buckets] sorts the documents likewise, and fills each
// bucket while its rows times its longest row fit the size. For a size of 10, that gives [B], [A E] and
// [C D]. [GivenLengths] (given.go) does the same for lengths that aren't whole numbers.
//
// The groups are a function of the lengths, the sizes of the shards, the strategy and the size. They
// don't depend on the run's seed or ranks. Saved positions rely on that, so no detail may change.
//
// # Windows
//
// Documents are packed within windows. A window is one shard, a few small neighboring shards, or a
// piece of a huge one: see Config.windows. No group crosses a window. So a machine that reads only some
// shards needs only the lengths in their windows, and the orders treat each window as a shard. Buckets
// must sort all documents, so they have a single window.
//
// [Open] needs only the [Counts]: the number of groups in each window. If Config.Stored has a
// histogram of lengths for each shard, Open computes the counts from that and reads no document.
// Each window is then planned when Group first needs it, and must match its counts. Otherwise Open
// reads all lengths and plans all windows at once. One process on each machine does that under a
// lock, and the others wait for it.
//
// # Storage
//
// A process keeps only the counts in memory. The groups are in an entry of the cache, in one file for
// each window (store.go, windowfile.go). Each group has a checksum. If a file is missing or corrupt, Group plans its
// window again, with the same result. If the cache can't be written, or with Config.InMemory, the
// groups stay in memory.
//
// Streams use none of this storage. They pack the documents that they hold with [Strategy.Rows].
package groups
