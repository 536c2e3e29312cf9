// Package release identifies the release of shardfeed that this source belongs to.
package release

// Version is the version of shardfeed's Go module and command. It must match python/shardfeed/_version.py, because
// the Python package rejects a command of a different version.
const Version = "v0.14.0"
