package feed

import (
	"testing"

	"github.com/shardfeed/shardfeed/shards"
)

func TestAdvanced(t *testing.T) {
	before := shards.Progress{Source: "a", Done: 1, Rows: 10, Bytes: 100}
	for now, want := range map[shards.Progress]bool{
		{Source: "a", Done: 1, Rows: 10, Bytes: 100, Elapsed: 5, Waiting: "a store"}: false,
		{Source: "a", Done: 2, Rows: 10, Bytes: 100}:                                 true,
		{Source: "a", Done: 1, Rows: 11, Bytes: 100}:                                 true,
		{Source: "a", Done: 1, Rows: 10, Bytes: 101}:                                 true,
		{Source: "a"}:           false, // another pass begins
		{Source: "b"}:           false,
		{Source: "b", Bytes: 1}: true,
	} {
		if got := advanced(&before, now); got != want {
			t.Errorf("%+v: advanced is %v", now, got)
		}
	}
}
