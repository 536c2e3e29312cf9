//go:build !linux

package main

// failpointFromEnv returns a no-op failpoint, because the fault injection tests run only on Linux.
func failpointFromEnv() func(string) { return noFailpoint }
