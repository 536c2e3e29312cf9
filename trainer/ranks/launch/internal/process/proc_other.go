//go:build unix && !linux

package process

import "syscall"

// These functions are never called, because systems other than Linux are always in portable mode.

func setParentDeathSignal(*syscall.SysProcAttr) {}
func waitWithoutReaping(int)                    {}
func killMarkedInProc(string) bool              { return false }
func portOwnerInProc(int) string                { return "" }
func isGroupRunningInProc(int) bool             { return false }
