// Package ordername creates the sampling orders that users select by name, as in pipeline.Config.Order.
package ordername

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

// Parse returns the order with the given name: "shuffled" (alias "keyed"), "interleaved" (alias "lanes"),
// "streaming", "torch" or "sequential". rows holds the row count of each shard, and global is the
// global batch size.
//
// lanes is the number of shards that the interleaved and streaming orders read at a time, and must be 0 for
// other orders. It can also be specified in the name, as in "streaming:64".
func Parse(name string, rows []int, global, lanes int) (sampler.Order, error) {
	if lanes == 0 {
		name, lanes = cutLaneCount(name)
	}
	if name == "streaming:auto" && lanes != 0 {
		return nil, errors.New("sampler: the sampling order \"streaming:auto\" chooses its own number of lanes " +
			"(shards read at a time); omit the number of lanes, or use \"streaming\"")
	}
	if name == "streaming:auto" {
		return nil, errors.New("sampler: the sampling order \"streaming:auto\" requires a pipeline that reads files; " +
			"replace \"auto\" with the number of shards to read at a time, for example \"streaming:64\"")
	}
	n, err := totalRows(rows)
	if err != nil {
		return nil, err
	}
	if lanes < 0 {
		return nil, fmt.Errorf("sampler: invalid number of lanes %d: must be positive, or 0 for the default", lanes)
	}

	// These orders use lanes.
	switch name {
	case "streaming":
		if global < 1 {
			return nil, errors.New("sampler: the streaming order requires a global batch size; pass a positive batch size")
		}
		return sampler.Streaming(rows, global, lanes), nil
	case "interleaved", "lanes":
		return sampler.Interleaved(rows, lanes), nil
	}

	// The other orders do not.
	if lanes > 0 {
		return nil, fmt.Errorf("sampler: sampling order %q does not support lanes (a limit on the shards read at a time); "+
			"use \"interleaved\", or omit the number of lanes", name)
	}
	switch name {
	case "sequential":
		return sampler.Sequential(n), nil
	case "shuffled", "keyed":
		return sampler.Shuffled(n), nil
	case "torch":
		return sampler.Torch(n), nil
	}
	known := "shuffled, interleaved, torch or sequential"
	if global > 0 {
		known += ", or streaming:auto if several machines download the data"
	}
	return nil, fmt.Errorf("sampler: unknown order %q; use %s", name, known)
}

// cutLaneCount splits a sampling order's name, such as "streaming:64", into the base name and the number of lanes
// (parallel readers). If there is no numeric suffix, it returns name, 0.
func cutLaneCount(name string) (baseName string, lanes int) {
	baseName, suffix, _ := strings.Cut(name, ":")
	lanes, err := strconv.Atoi(suffix)
	if err != nil {
		return name, 0
	}
	return baseName, lanes
}

// totalRows returns the sum of the shards' row counts.
func totalRows(rows []int) (int, error) {
	sum := 0
	for shard, n := range rows {
		if n < 0 {
			return 0, fmt.Errorf("sampler: shard %d has a negative row count %d", shard, n)
		}
		if sum += n; sum < 0 {
			return 0, fmt.Errorf("sampler: the total row count overflows int at shard %d, which has %d rows", shard, n)
		}
	}
	return sum, nil
}
