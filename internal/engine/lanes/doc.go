// Package lanes chooses the number of lanes for the order "streaming:auto".
//
// In a streaming order (sampler.StreamingEvenly), the shards are divided among lanes. Each lane reads one shard at a
// time, and supplies some slots of every global batch. More lanes shuffle better, since a batch then has rows from more
// shards. But the first batch must wait for a shard of every lane. This package only picks the number. The lanes of a
// pipeline.Stream are chosen by package streamstate. For a worked example, see "Slots, lanes, stages and bookmarks" in
// package sampler.
//
// [Choose] starts each source with one lane. It then repeatedly adds lanes to the source that has the largest
// share of the samples per lane. It prefers divisors and multiples of the world size, so that ranks share
// lanes evenly. A source's target is one lane for each of its rows in the global batch, counting at most 1,024
// rows per batch, and at least one lane per rank.
//
// A source stops short of its target if the first batch would need more than a quarter of the data, or if one
// rank would download more than [RankBytes]. This cost assumes the worst case, in which the lanes begin with
// the largest shards. Lanes that add no cost are always allowed.
//
// Take 200 shards of 100 MB, 8 ranks and a global batch of 256. The lanes go 1, 2, 4, 8, 16, 24 and so
// on up to 48, since 56 shards would be more than a quarter. With shards of 1 GB they stop at 16,
// since each rank then downloads 2 GB. Both numbers are below 64, so [TooFew] is true, and the
// pipeline warns that sorted data would be badly shuffled.
//
// All ranks must choose the same number. So it depends only on the data, the global batch and the
// number of ranks, and on no arithmetic that CPUs round differently. Package runstate calls Choose,
// and saves the result in the cursor. A run that resumes with a different world size, but the same data and global
// batch, therefore keeps its lanes and its order, also between epochs.
package lanes
