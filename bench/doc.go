// Package bench measures the throughput of your data pipeline.
//
// [Measure] reports the throughput and the bottleneck of any pipeline, and recommends a number of
// workers and a prefetch depth. "shardfeed bench --data" calls it to measure a dataset stored in files.
// [MeasureLoader] does the same for a plain loader, and takes the arguments of loader.New.
package bench

// The benchmarks of shardfeed itself are in the subdirectories, and in cmd/shardfeed/internal/bench/suite.
// README.md describes them.
