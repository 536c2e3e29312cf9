package gomlx

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

func TestEveryBatchTypeMapsToDType(t *testing.T) {
	for typ := range batch.Type(100) {
		if typ.Size() > 0 && !strings.EqualFold(types[typ].String(), typ.String()) {
			t.Errorf("%v becomes %v", typ, types[typ])
		}
	}
}
