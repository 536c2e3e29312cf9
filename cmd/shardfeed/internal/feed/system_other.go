//go:build !linux

package feed

import "errors"

var errSystem = errors.New("feed: sharing batches with Python needs Linux")

func sharedMemory(int, func(int) error) ([]byte, error) { return nil, errSystem }
func mapShared(int) ([]byte, error)                     { return nil, errSystem }
func populate([]byte)                                   {}
func discard([]byte) error                              { return errSystem }
func rightsOf(int) []byte                               { return nil }
func descriptorIn([]byte) (int, error)                  { return 0, errSystem }
func awaitExit(int)                                     {}
