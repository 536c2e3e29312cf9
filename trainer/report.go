package trainer

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
)

// report is the status message that each rank sends to all other ranks at every optimizer update.
type report struct {
	loss           float64 // sum of the per-row losses
	rows           int
	rate           float64 // the learning rate; NaN if it is unknown
	nonFiniteParam int     // 1-based index of a parameter with a NaN or infinite gradient, or 0
	stop           bool    // whether Config.Stop is closed
	used           []byte  // 1 for each parameter that had a gradient; empty without FindUnused
	digest         []byte  // parameter checksums from before the update; empty in most updates

	samples sampleChecksums // checksums of the rank's batches; set only in the first few updates
}

// exchangeReports sends this rank's status report for the current update, including the given learning rate, and
// returns the reports of all ranks in rank order.
func (d *DDP[B]) exchangeReports(ctx context.Context, rate float64) ([]report, error) {
	nonFiniteParam, err := d.reducer.NonFiniteParam()
	if err != nil {
		return nil, err
	}
	msg := binary.LittleEndian.AppendUint64(d.message[:0], math.Float64bits(d.loss))
	msg = binary.LittleEndian.AppendUint64(msg, uint64(d.rows))
	msg = binary.LittleEndian.AppendUint64(msg, math.Float64bits(rate))
	msg = binary.LittleEndian.AppendUint32(msg, uint32(nonFiniteParam))
	select {
	case <-d.cfg.Stop:
		msg = append(msg, 1)
	default:
		msg = append(msg, 0)
	}
	samplesAt := len(msg)
	if d.shouldCompareSamples() {
		if msg, err = binary.Append(msg, binary.LittleEndian, &d.samples); err != nil {
			return nil, err
		}
	}
	usedAt := len(msg)
	if d.cfg.FindUnused {
		msg = append(msg, d.used...)
	}
	digestAt := len(msg)
	if d.isDigestDue() {
		if msg, err = d.appendDigest(msg); err != nil {
			return nil, err
		}
	}
	d.message = msg
	// Building the report may wait for the compute stream, which from now on waits for the other ranks.
	d.endScheduledStep(d.queueNorm)
	texts, err := d.allGatherSameLength(ctx, msg)
	if err != nil {
		return nil, err
	}
	all := make([]report, len(texts))
	for rank, text := range texts {
		all[rank] = report{
			loss:           math.Float64frombits(binary.LittleEndian.Uint64(text)),
			rows:           int(binary.LittleEndian.Uint64(text[8:])),
			rate:           math.Float64frombits(binary.LittleEndian.Uint64(text[16:])),
			nonFiniteParam: int(binary.LittleEndian.Uint32(text[24:])),
			stop:           text[28] != 0,
			used:           text[usedAt:digestAt],
			digest:         text[digestAt:],
		}
		if d.shouldCompareSamples() {
			if _, err := binary.Decode(text[samplesAt:], binary.LittleEndian, &all[rank].samples); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// allGatherSameLength is like Group.AllGather, but returns an error unless all ranks send messages of the same
// length.
func (d *DDP[B]) allGatherSameLength(ctx context.Context, msg []byte) ([][]byte, error) {
	all, err := d.group.AllGather(ctx, msg)
	if err != nil {
		return nil, err
	}
	for rank, theirs := range all {
		if len(theirs) != len(msg) {
			return nil, fmt.Errorf("the ranks are out of sync: rank %d sent %d bytes in an all-gather, but this rank sent %d; "+
				"check that all ranks make the same collective calls in the same order",
				rank, len(theirs), len(msg))
		}
	}
	return all, nil
}
