package imaging

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// A Lookup converts a column's 8-bit pixels to the floats that its options ask for.
type Lookup struct {
	// Table has 256 values of the column's type for each channel, in native byte order.
	Table []byte `json:"table"`
	// Planar is set if an image's channels are its first dimension instead of its last.
	Planar bool `json:"planar"`
}

// PreferBytes makes Decode produce Uint8 instead of floats wherever a lookup gives the same floats. It returns the
// Lookup of each such column. cfg and columns must be the arguments of NewBatchDecoder. Call it before Decode.
func (b *BatchDecoder) PreferBytes(cfg Config, columns []storage.Column) (map[string]*Lookup, error) {
	decoders, err := cfg.Images.Decoders(cfg.Seed, columns)
	if err != nil {
		return nil, err
	}
	for _, c := range columns {
		if mayBeLabels(c, decoders[c.Name]) { // NewBatchDecoder may have chosen a decoder for masks instead
			delete(decoders, c.Name)
		}
	}
	lookups := map[string]*Lookup{}
	for i, current := range b.decoders {
		d, ok := decoders[current.column]
		if !ok {
			continue
		}
		table := d.LookupTable()
		if table == nil {
			continue
		}
		d.Alloc = batch.Heap // as in chainDecoders
		if i == len(b.decoders)-1 {
			d.Alloc = cfg.Alloc
		}
		b.decoders[i].decode = d.ByteBatches(cfg.Workers)
		lookups[d.Column] = &Lookup{Table: table, Planar: d.Planar}
	}
	return lookups, nil
}
