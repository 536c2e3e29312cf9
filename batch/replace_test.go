package batch_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

func TestReplaceBadSubstitutesNextReadableSample(t *testing.T) {
	bad := map[int]bool{3: true, 4: true, 9: true}
	read := func(_ context.Context, step batch.Step) ([]int, error) {
		for _, s := range step.Samples {
			if bad[s] {
				return nil, fmt.Errorf("a file: %w", &batch.SampleError{Sample: s, Err: errors.New("damaged")})
			}
		}
		return step.Samples, nil
	}
	var reported []int
	full := errors.New("more than 3 bad samples")
	report := func(e *batch.SampleError) error {
		if reported = append(reported, e.Sample); len(reported) > 3 {
			return full
		}
		return nil
	}
	fetch := batch.ReplaceBad(read, 10, report)
	for range 2 {
		samples := []int{9, 2, 3, 4, 5}
		got, err := fetch(t.Context(), batch.Step{Samples: samples})
		if err != nil || !slices.Equal(got, []int{0, 2, 5, 5, 5}) {
			t.Errorf("got samples %v and error %v, want [0 2 5 5 5]", got, err)
		}
		if !slices.Equal(samples, []int{9, 2, 3, 4, 5}) {
			t.Errorf("the step has changed: %v", samples)
		}
	}
	if !slices.Equal(reported, []int{9, 3, 4}) {
		t.Errorf("reported samples %v, want [9 3 4]", reported)
	}
	bad[7] = true
	for range 2 {
		if _, err := fetch(t.Context(), batch.Step{Samples: []int{7}}); err != full {
			t.Errorf("got error %v, want %v", err, full)
		}
	}
	all := func(_ context.Context, step batch.Step) (int, error) {
		return 0, &batch.SampleError{Sample: step.Samples[0], Err: errors.New("damaged")}
	}
	none := func(*batch.SampleError) error { return nil }
	if _, err := batch.ReplaceBad(all, 2, none)(t.Context(), batch.Step{Samples: []int{1}}); err == nil || !strings.Contains(err.Error(), "no readable samples remain") {
		t.Errorf("all samples are bad: %v", err)
	}
}

func TestTransientErrorsDoNotMarkSamplesBad(t *testing.T) {
	for cause, isBad := range map[error]bool{
		&fs.PathError{Op: "open", Err: syscall.ENOENT}: true,
		io.ErrUnexpectedEOF:                            true,
		&fs.PathError{Op: "open", Err: syscall.EMFILE}: false,
		&fs.PathError{Op: "read", Err: syscall.EIO}:    false,
		&net.OpError{Err: syscall.ECONNRESET}:          false,
		&net.DNSError{IsTemporary: true}:               false,
		os.ErrDeadlineExceeded:                         false,
		context.DeadlineExceeded:                       false,
	} {
		get := func(_ context.Context, _, sample int) (int, error) {
			if sample == 1 {
				return 0, fmt.Errorf("a file: %w", cause)
			}
			return sample, nil
		}
		read := batch.Collate(get, func(_ batch.Step, samples []int) ([]int, error) { return samples, nil }, 0)
		reported := false
		report := func(*batch.SampleError) error {
			reported = true
			return nil
		}
		_, err := batch.ReplaceBad(read, 3, report)(t.Context(), batch.Step{Samples: []int{0, 1}})
		if reported != isBad || errors.Is(err, cause) == isBad {
			t.Errorf("%T: reported: %v, error: %v", cause, reported, err)
		}
	}
}

func TestBadSamplesAreDroppedDuringEvaluation(t *testing.T) {
	read := func(_ context.Context, step batch.Step) (batch.Step, error) {
		if k := slices.IndexFunc(step.Samples, func(sample int) bool { return sample%2 == 1 }); k >= 0 {
			return step, &batch.SampleError{Sample: step.Samples[k], Err: errors.New("damaged")}
		}
		return step, nil
	}
	fetch := batch.ReplaceBad(read, 10, func(*batch.SampleError) error { return nil })
	for _, c := range []struct{ asked, want batch.Step }{
		{batch.Step{Samples: []int{0, 1, 3, 4, 5, 6}, Padded: 2, Groups: []int{0, 2, 3, 4, 6}}, batch.Step{Samples: []int{0, 4, 6}, Padded: 1, Groups: []int{0, 1, 2, 3}}},
		{batch.Step{Samples: []int{7, 9}}, batch.Step{Samples: []int{8}, Padded: 1}},
	} {
		if got, err := fetch(skipping.WithEachOnce(t.Context()), c.asked); err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("fetch(%+v) = %+v, %v; want %+v", c.asked, got, err, c.want)
		}
	}
}
