//go:build cuda

package cu

import "gorgonia.org/cu"

// With the cuda build tag, this package forwards to gorgonia.org/cu. See direct.go for the default build.

// Handles to CUDA driver objects.
type (
	CUContext = cu.CUContext
	Device    = cu.Device
	DevicePtr = cu.DevicePtr
	Event     = cu.Event
	Function  = cu.Function
	Module    = cu.Module
	Stream    = cu.Stream
)

// Flags for events and streams.
const (
	BlockingSyncEvent = cu.BlockingSyncEvent
	DisableTiming     = cu.DisableTiming
	NonBlocking       = cu.NonBlocking
)

// Driver functions.
var (
	DestroyEvent      = cu.DestroyEvent
	GetDevice         = cu.GetDevice
	LoadData          = cu.LoadData
	MakeEvent         = cu.MakeEvent
	MakeStream        = cu.MakeStream
	MemAlloc          = cu.MemAlloc
	MemFree           = cu.MemFree
	MemFreeHost       = cu.MemFreeHost
	MemInfo           = cu.MemInfo
	MemcpyDtoDAsync   = cu.MemcpyDtoDAsync
	MemcpyDtoHAsync   = cu.MemcpyDtoHAsync
	MemcpyHtoDAsync   = cu.MemcpyHtoDAsync
	MemsetD8Async     = cu.MemsetD8Async
	NumDevices        = cu.NumDevices
	SetCurrentContext = cu.SetCurrentContext
	Version           = cu.Version
)
