package formattest

import (
	"testing"

	"github.com/shardfeed/shardfeed/shards/internal/scan/streamtest"
)

func (d *dataSet) testStream(t *testing.T) {
	opts := d.options(t)
	if d.Declared != nil {
		opts.Types = d.Declared
	}
	streamtest.Compare(t, d.path, opts, 1+d.columns[0].Rows/3)
	opts.Whole = true
	streamtest.Compare(t, d.path, opts, 1+d.columns[0].Rows/3)
}
