//go:build !race

package images

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/jpeg"
	"image/png"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/testsupport/memlimit"
)

// An image that doesn't fit is rejected by its header, with an error that skip_bad doesn't skip. Smaller images are
// decoded under the same limit, however often.
func TestImagesThatExceedTheAddressSpace(t *testing.T) {
	if memlimit.RunInChild(t) {
		return
	}
	const side = 11_000
	var smallPNG, smallJPEG bytes.Buffer
	pngErr := (&png.Encoder{CompressionLevel: png.BestSpeed}).Encode(&smallPNG, image.NewNRGBA(image.Rect(0, 0, 2000, 1500)))
	if err := errors.Join(pngErr, jpeg.Encode(&smallJPEG, image.NewRGBA(image.Rect(0, 0, 16, 16)), nil)); err != nil {
		t.Fatal(err)
	}
	padding := make([]byte, 1<<20) // makes the files long enough for their size
	largePNG := func(depth, interlace byte) []byte {
		file := append(bytes.Clone(smallPNG.Bytes()), padding...)
		binary.BigEndian.PutUint64(file[16:], side<<32|side)
		file[pngDepth], file[pngInterlace] = depth, interlace
		binary.BigEndian.PutUint32(file[29:], crc32.ChecksumIEEE(file[12:29]))
		return file
	}
	progressive := append(bytes.Clone(smallJPEG.Bytes()), padding...)
	frame := progressive[bytes.Index(progressive, []byte{0xff, baselineFrame}):]
	frame[1] = progressiveFrame
	binary.BigEndian.PutUint32(frame[5:], side<<16|side)

	defer memlimit.Set(t, 256<<20)()
	d, dst := Decoder{Width: 8, Height: 8, Resize: 8}, make([]byte, 3*8*8)
	for name, file := range map[string][]byte{
		"PNG": largePNG(8, 0), "16-bit PNG": largePNG(16, 0), "interlaced PNG": largePNG(8, 1), "progressive JPEG": progressive,
	} {
		err := d.Decode(dst, file, 0, 0)
		if !errors.Is(err, memory.ErrInsufficient) || !fault.IsTransient(err) || !strings.Contains(err.Error(), "11000×11000") {
			t.Errorf("%s: error = %v, want one about memory with the image's size", name, err)
		}
		if err := d.Decode(dst, smallPNG.Bytes(), 0, 0); err != nil {
			t.Errorf("after the large %s, a small image failed: %v", name, err)
		}
	}
}
