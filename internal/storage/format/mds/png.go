package mds

import (
	"bufio"
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"hash/adler32"
	"hash/crc32"
	"io"
	"slices"
)

// reframePNG rewrites a file from image/png with fixed sizes for its deflate blocks and chunks. The file is the value of a
// row, so its bytes must not depend on the release of Go, as those of compress/flate do. The sizes are those of Go 1.26.
func reframePNG(file []byte) ([]byte, error) {
	const headerSize, endSize = 33, 12 // the signature with the IHDR chunk, and the IEND chunk
	var chunks []io.Reader
	for rest := file[headerSize : len(file)-endSize]; len(rest) > 0; { // only IDAT chunks, because the image has no palette
		size := binary.BigEndian.Uint32(rest)
		chunks, rest = append(chunks, bytes.NewReader(rest[8:8+size])), rest[12+size:]
	}
	inflater, err := zlib.NewReader(io.MultiReader(chunks...))
	if err != nil {
		return nil, err
	}
	lines := bytes.NewBuffer(make([]byte, 0, len(file)+bytes.MinRead))
	if _, err := lines.ReadFrom(inflater); err != nil {
		return nil, err
	}

	result := append(make(idatWriter, 0, len(file)+64), file[:headerSize]...)
	out := bufio.NewWriterSize(&result, 1<<15) // writing to result cannot fail
	out.WriteString("\x78\x01")                // the zlib header
	for block := range slices.Chunk(lines.Bytes(), 1<<16-1) {
		n := len(block)
		out.Write([]byte{0, byte(n), byte(n >> 8), ^byte(n), ^byte(n >> 8)}) // the header of an uncompressed block
		out.Write(block)
	}
	out.WriteString("\x01\x00\x00\xff\xff") // an empty last block
	out.Write(binary.BigEndian.AppendUint32(nil, adler32.Checksum(lines.Bytes())))
	out.Flush()
	return append(result, file[len(file)-endSize:]...), nil
}

// An idatWriter is a PNG file to which each Write appends one IDAT chunk.
type idatWriter []byte

func (w *idatWriter) Write(data []byte) (int, error) {
	file := binary.BigEndian.AppendUint32(*w, uint32(len(data)))
	start := len(file)
	file = append(append(file, "IDAT"...), data...)
	*w = binary.BigEndian.AppendUint32(file, crc32.ChecksumIEEE(file[start:]))
	return len(data), nil
}
