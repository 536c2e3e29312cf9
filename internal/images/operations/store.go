package operations

import (
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/images/deferred"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
)

// maxAxes limits the number of dimensions in a strided output. Every dimension has a length of at least 2, so no
// realistic tensor needs more.
const maxAxes = 32

// identityTable is a three-channel lookup table that maps every byte to itself.
var identityTable = func() (table [3 * 256]byte) {
	for i := range table {
		table[i] = byte(i)
	}
	return table
}()

// Store writes image m to r.Output, in the layout that r requests. If r has a lookup table, each value is mapped
// through it.
func Store(r *deferred.Result, m *pixels.Image) error {
	if r.Form == deferred.Strided {
		return storeStrided(r, m)
	}
	depth := r.Channels * r.ValueSize()
	if r.Form == deferred.Image && r.Channels == 3 {
		depth = 4
	}
	if len(r.Output) != depth*m.Width*m.Height {
		return fmt.Errorf("output buffer size (%d bytes) does not match a %d×%d image with %d bytes per pixel",
			len(r.Output), m.Width, m.Height, depth)
	}
	if r.Prepare != nil {
		r.Prepare()
	}
	switch {
	case len(r.Table) > 0:
		pixels.LookUp(r.Output, m, r.Table, r.Channels, r.Form == deferred.Planes)
	case depth == 4:
		pixels.StoreOpaque(r.Output, m)
	case r.Form == deferred.Interleaved:
		pixels.Interleave(r.Output, m, r.Channels)
	default:
		pixels.StorePlanar(r.Output, m, r.Channels)
	}
	return nil
}

func storeStrided(r *deferred.Result, m *pixels.Image) error {
	if err := checkAxes(r, 4*m.Width*m.Height); err != nil {
		return err
	}
	if r.Prepare != nil {
		r.Prepare()
	}
	table := r.Table
	if len(table) == 0 {
		table = identityTable[:256*r.Channels]
	}
	pixels.LookUpStrided(r.Output, m, table, r.Channels, r.Origin, r.Axes)
	return nil
}

// checkAxes validates the strided copy described by r.Origin and r.Axes. Every read must address a color channel
// within an image of size bytes, and the last write must be to the final element of r.Output.
func checkAxes(r *deferred.Result, size int) error {
	errOutside := errors.New("internal error: cannot copy the image to the output array: " +
		"the requested shape and strides do not match the size of the image or the array")
	values := len(r.Output) / r.ValueSize()
	if len(r.Axes) > maxAxes || len(r.Output)%r.ValueSize() != 0 {
		return errOutside
	}
	if r.Origin < 0 || r.Origin >= size {
		return errOutside
	}
	low, high := r.Origin, r.Origin
	lowChannel, highChannel := r.Origin%4, r.Origin%4
	last, written := 0, 1
	for _, a := range r.Axes {
		steps := a.Length - 1
		if steps < 1 || a.Length > values/written {
			return errOutside
		}
		targetStrideFits := 1 <= a.Target && a.Target <= values/steps
		sourceStrideFits := -size/steps <= a.Source && a.Source <= size/steps
		if !targetStrideFits || !sourceStrideFits {
			return errOutside
		}
		written *= a.Length
		last += steps * a.Target
		distance := steps * a.Source
		low += min(distance, 0)
		high += max(distance, 0)
		if a.Source%4 != 0 { // this axis must stay within the channels of one pixel
			lowChannel += min(distance, 0)
			highChannel += max(distance, 0)
		}
	}
	exceedsImage := low < 0 || high >= size
	exceedsChannels := lowChannel < 0 || highChannel >= r.Channels
	if exceedsImage || exceedsChannels || last != values-1 {
		return errOutside
	}
	return nil
}
