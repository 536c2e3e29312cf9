package suite

import (
	"slices"
	"testing"
	"time"
)

func TestReshuffleMeasuresBothSizes(t *testing.T) {
	defer func(n int) { orderLen = n }(orderLen)
	orderLen = 1000
	c := Config{Measures: []string{"reshuffle"}, Long: true, Time: time.Millisecond, Dir: t.TempDir()}
	var got []string
	for r, err := range c.Run(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		checkResultIsValid(t, r)
		got = append(got, r.Measure+", "+r.Workload+", "+r.Unit)
	}
	want := []string{
		"reshuffle/first, 1000 samples, µs", "reshuffle/first, 100000 samples, µs",
		"reshuffle/epoch, 1000 samples, ms", "reshuffle/epoch, 100000 samples, ms",
		"reshuffle/memory, 1000 samples, B", "reshuffle/memory, 100000 samples, B",
		"reshuffle/batches, 1000 samples, ms", "reshuffle/batches, 100000 samples, ms",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the results %q, want %q", got, want)
	}
}

func TestAllocatedBytesOpCountsEveryRepetition(t *testing.T) {
	const size = 8 << 20
	var buffer []byte
	spent, err := allocatedBytesOp(repeat(func() error {
		buffer = make([]byte, size)
		return nil
	}))(3)
	if numBuffers := int(spent.amount) / len(buffer); err != nil || numBuffers != 3 {
		t.Errorf("got %v bytes and the error %v, want about %d bytes", spent.amount, err, 3*size)
	}
}

func TestDistributedSamplerChecksumMatchesPyTorch(t *testing.T) {
	const want = "65bcf334" // from PyTorch 2.15: DistributedSampler(range(1000), num_replicas=8, rank=0, seed=1)
	if got := distributedSamplerChecksum(1000, reshuffleWorld, 1); got != want {
		t.Errorf("got the checksum %s, want %s", got, want)
	}
}
