// Package conformance contains the tests that read each file format through package shards.
//
// They are kept out of the formats' own directories to save build time. If a package has internal tests, go test
// recompiles everything between that package and its external tests, which here includes most of shards.
package conformance
