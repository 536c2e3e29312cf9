package formattest

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
)

func (d *caseRunner) testStream(t *testing.T) {
	opts := d.options(t)
	if d.StreamTypes != nil {
		opts.Types = d.StreamTypes
	}
	streamtest.Compare(t, d.path, opts, 1+d.columns[0].Rows/3)
	opts.Whole = true
	streamtest.Compare(t, d.path, opts, 1+d.columns[0].Rows/3)
}
