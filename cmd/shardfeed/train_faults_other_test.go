//go:build !linux

package main

func plannedFault() func(string) { return noFailpoint }
