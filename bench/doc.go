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
// [Config.Run] measures each stage on generated data and compares it with a
// baseline, such as memcpy of the same bytes, or training on one fixed batch.
//
// A measurement and its baseline take turns, so a busy machine slows both.
// Their ratio is more reliable than the absolute values. The samples come from
// package workload. Before a workload is measured, one epoch passes through all
// stages, and every byte is verified.
//
// If [Config.Peers] is set, the baselines are other systems. They deliver the
// same samples in the same order and batches. A checksum verifies that.
//
// The command shardfeed bench prints the results. The same measurements are
// available as Go benchmarks:
//
//	go test -run '^$' -bench . ./bench
package bench
