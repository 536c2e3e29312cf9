package pipeline

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// addFillText adds the stage for Config.FillText, if it needs one.
func (p *Pipeline) addFillText(alloc func() batch.Allocator) error {
	needed := false
	for _, name := range slices.Sorted(maps.Keys(p.cfg.FillText)) {
		isText := func(c shards.Column) bool { return c.Name == name && (c.Kind == "string" || c.Kind == "binary") }
		if !slices.ContainsFunc(p.table.Columns(), isText) {
			return fmt.Errorf("pipeline: Config.FillText has text for column %q, whose rows aren't text: use a number in Options.Fill", name)
		}
		needed = needed || p.cfg.FillText[name] != ""
	}
	if needed {
		to := alloc()
		fill := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return p.fillText(b, to) }
		p.stages = append(p.stages, stage{fill, &p.times.gather})
	}
	return nil
}

// fillText returns a copy of a batch of the table, with text in place of nulls.
func (p *Pipeline) fillText(in *batch.Batch, alloc batch.Allocator) (*batch.Batch, error) {
	var columns []batch.Column
	var items []int
	for i, f := range in.Layout.Fields() {
		c := in.Layout.At(in.Slab, i)
		if text := p.cfg.FillText[f.Name]; text != "" {
			rows := make([][]byte, c.Rows)
			for k, sample := range in.Samples {
				if rows[k] = c.Row(k).Data; len(rows[k]) == 0 && p.table.Null(i, p.row(sample)) {
					rows[k] = []byte(text)
				}
			}
			c = batch.Ragged(f.Name, rows)
		}
		if columns = append(columns, c); c.Ragged() {
			items = append(items, int(c.Offsets[c.Rows]))
		}
	}
	layout, err := batch.NewLayout(in.Layout.Fields(), len(in.Samples), items...)
	if err != nil {
		return nil, err
	}
	out, err := batch.New(in.Step, layout, alloc)
	if err != nil {
		return nil, err
	}
	for i, from := range columns {
		to := layout.At(out.Slab, i)
		copy(to.Data, from.Data)
		copy(to.Offsets, from.Offsets)
	}
	return out, nil
}
