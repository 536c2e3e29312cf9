package trainer

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
)

// report is what a rank sends to the others at each update.
type report struct {
	loss   float64 // sum over the rows
	rows   int
	rate   float64 // the learning rate; NaN if it is unknown
	bad    int     // 1 + the parameter whose gradient is not finite; 0 if there is none
	stop   bool    // whether Config.Stop is closed
	used   []byte  // 1 for each parameter that had a gradient; empty without FindUnused
	digest []byte  // of the values before the update; empty unless one is due

	samples sampleSums // zero except in the first updates
}

// exchange returns the reports of all ranks.
func (d *DDP[B]) exchange(ctx context.Context, rate float64) ([]report, error) {
	bad, err := d.reduction.NonFiniteParam()
	if err != nil {
		return nil, err
	}
	msg := binary.LittleEndian.AppendUint64(d.message[:0], math.Float64bits(d.loss))
	msg = binary.LittleEndian.AppendUint64(msg, uint64(d.rows))
	msg = binary.LittleEndian.AppendUint64(msg, math.Float64bits(rate))
	msg = binary.LittleEndian.AppendUint32(msg, uint32(bad))
	select {
	case <-d.cfg.Stop:
		msg = append(msg, 1)
	default:
		msg = append(msg, 0)
	}
	samplesAt := len(msg)
	if d.comparesSamples() {
		if msg, err = binary.Append(msg, binary.LittleEndian, &d.samples); err != nil {
			return nil, err
		}
	}
	usedAt := len(msg)
	if d.cfg.FindUnused {
		msg = append(msg, d.used...)
	}
	digestAt := len(msg)
	if d.digestDue() {
		if msg, err = d.appendDigest(msg); err != nil {
			return nil, err
		}
	}
	d.message = msg
	texts, err := d.allGatherSameLength(ctx, msg)
	if err != nil {
		return nil, err
	}
	all := make([]report, len(texts))
	for rank, text := range texts {
		all[rank] = report{
			loss:   math.Float64frombits(binary.LittleEndian.Uint64(text)),
			rows:   int(binary.LittleEndian.Uint64(text[8:])),
			rate:   math.Float64frombits(binary.LittleEndian.Uint64(text[16:])),
			bad:    int(binary.LittleEndian.Uint32(text[24:])),
			stop:   text[28] != 0,
			used:   text[usedAt:digestAt],
			digest: text[digestAt:],
		}
		if d.comparesSamples() {
			if _, err := binary.Decode(text[samplesAt:], binary.LittleEndian, &all[rank].samples); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// allGatherSameLength is AllGather for messages that must have one length.
func (d *DDP[B]) allGatherSameLength(ctx context.Context, mine []byte) ([][]byte, error) {
	all, err := d.group.AllGather(ctx, mine)
	if err != nil {
		return nil, err
	}
	for rank, theirs := range all {
		if len(theirs) != len(mine) {
			return nil, fmt.Errorf("the ranks are out of sync: rank %d sent %d bytes in an all-gather, but this rank sent %d; "+
				"check that all ranks make the same collective calls in the same order",
				rank, len(theirs), len(mine))
		}
	}
	return all, nil
}
