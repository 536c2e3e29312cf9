// Package bench measures the speed of a program's pipeline, and of shardfeed itself. A program
// needs only [Measure], with its [Options] and its [Report]. The other names serve the command
// shardfeed bench.
//
// # Your pipeline
//
// [Measure] gives the speed of any pipeline, its bottleneck, and the workers and
// prefetch to use. The command shardfeed bench --data calls it for files.
//
// # shardfeed itself
//
// [Config.Run] runs measures on workloads, and yields a [Result] for each comparison. A measure is
// one thing to time, such as load/gather. A workload is a kind of generated data from package
// workload, such as mnist. [List] names both. Before a workload is measured, one epoch passes
// through all pipeline stages, and every byte is verified.
//
// Absolute speeds say little on a shared machine. So a measure usually compares an operation with a
// baseline, such as memcpy of the same bytes, or training on one fixed batch. The two take turns
// for up to 25 short rounds, so other load slows both alike. Result.Ratio is the median of the
// rounds' ratios (comparison.go).
//
// For example, with the default Config.Time of 600 ms, each turn lasts about 12 ms. If reading rows
// gives 4.0 million samples a second in a round, and memcpy 5.0 million, that round's ratio is 0.8.
// If another program then halves both speeds, the ratio stays 0.8. [Worse] therefore doesn't
// count a lower value whose ratio has stayed, unless the baseline is our own code.
//
// If [Config.Peers] is set, the baselines are other systems, which run in Python (peer.go). They
// must deliver the same samples in the same order and batches. A checksum verifies that.
//
// # Other processes, and remote data
//
// Measures of start-up, memory and several ranks need new processes. They start Config.Program, which
// must call [Rank], and pass it a task in an environment variable (rank.go). child.go starts and stops
// such processes, and family.go reads from /proc what they and their descendants use.
//
// Measures of remote data read from an HTTP server on loopback, and count the bytes that it sends
// (shares_store.go). It keeps one file in memory, and serves it as any number of different shards.
//
// # Running
//
// The command shardfeed bench prints the results. The same measurements are
// available as Go benchmarks:
//
//	go test -run '^$' -bench . ./bench
//
// The folder recipes isn't part of this package. It has the Python programs of shardfeed bench --recipes.
package bench
