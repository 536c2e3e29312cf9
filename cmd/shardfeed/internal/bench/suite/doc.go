// Package suite measures shardfeed itself, for the "shardfeed bench" command.
//
// [Config.Run] runs measures on workloads, and yields a [Result] for each comparison. A measure is
// one thing to time, such as load/gather. A workload is a kind of generated data from package
// workload, such as mnist. [List] names both. Before a workload is measured, one epoch passes
// through all pipeline stages, and every byte is verified.
//
// Absolute speeds are unreliable on a shared machine, so a measure usually compares an operation with
// a baseline, such as memcpy of the same bytes, or training on one fixed batch. The two alternate
// for up to 25 short rounds, so that background load affects both equally. Result.Ratio is the median
// of the per-round ratios.
//
// For example, with the default Config.Time of 600 ms, each side runs for about 12 ms per round. If
// reading rows reaches 4.0 million samples per second and memcpy 5.0 million, that round's ratio is 0.8.
// If another program then halves both speeds, the ratio is still 0.8. [Worse] therefore ignores a
// slowdown that leaves the ratio unchanged, unless the baseline also runs shardfeed's code.
//
// If [Config.Peers] is set, the baselines are other systems, which run in Python. They
// must deliver the same samples in the same order and batches. A checksum verifies that.
//
// Measures that need new processes start Config.Program, which must call [Rank].
//
// # Running
//
// The command shardfeed bench prints the results. The same measurements are available as Go benchmarks, together with
// start/ and scale/, which only shardfeed's developers need:
//
//	go test -run '^$' -bench . ./cmd/shardfeed/internal/bench/suite
//
// The Python programs of the peers, and those for "shardfeed bench --recipes", are in the top-level directory bench.
package suite

// comparison.go alternates an operation with its baseline. peer.go runs the peers, which are the third-party Python
// systems that serve as baselines.
//
// Benchmarks of multiple ranks need fresh processes. They start Config.Program, and pass it a task in an environment
// variable (rank.go).
