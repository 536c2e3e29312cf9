// Package procstate reports the state of a process that a test has started, directly or through another process.
package procstate
