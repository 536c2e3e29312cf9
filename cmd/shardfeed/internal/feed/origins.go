package feed

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"runtime"
	"weak"

	"github.com/shardfeed/shardfeed/batch"
)

// originBytes is the room that each buffer has for the origins of a batch. A batch with more is moved to a
// larger buffer. Pages that stay unused take no memory.
const originBytes = 256 << 10

// origins returns the result of Call.Origins.
func (s *server) origins(ctx context.Context, samples []int) ([]byte, error) {
	ctx, stop := s.jobs.Watch(ctx)
	defer stop()
	origins, err := s.pipeline.Origins(ctx, samples)
	if err != nil {
		return nil, s.readingError(ctx, err)
	}
	return s.appendOrigins(nil, origins), nil
}

// appendOrigins appends the origins of some rows, for python/shardfeed/_batches/origins.py. A row has an
// origin for each of its documents. If a stream's transform hasn't said which row has made a document, all
// input rows of that call of the transform are its candidates. Numbers are int64:
//
//	the number of rows, and the number of calls that have candidates
//	for each row: the number of its documents, and two numbers for each
//	for each call: a size, and its candidates, encoded as the origins of one row
//	JSON with the source and the name of each file
//
// The two numbers of a document are the index of a file and the row in it, or -1 and the index of a call.
func (s *server) appendOrigins(to []byte, rows [][]batch.Origin) []byte {
	e := originEncoder{server: s, data: encode(to, int64(len(rows)), 0), fileNumbers: map[sourceFile]int{}, callNumbers: map[*batch.Origin]int{}}
	for _, row := range rows {
		e.addRow(row)
	}
	binary.NativeEndian.PutUint64(e.data[len(to)+8:], uint64(len(e.calls)))
	for _, call := range e.calls {
		e.data = append(encode(e.data, int64(len(call))), call...)
	}
	files, _ := json.Marshal(e.files) // numbers, text and bytes can't fail
	return append(e.data, files...)
}

// encodeCall encodes the candidates of a call of a transform. The documents of one call are spread over many
// batches, so it caches the result until the candidates are garbage.
func (s *server) encodeCall(candidates []batch.Origin) []byte {
	key := weak.Make(&candidates[0])
	if encoded, ok := s.encodedCalls.Load(key); ok {
		return encoded.([]byte)
	}
	encoded := s.appendOrigins(make([]byte, 0, 16*len(candidates)+512), [][]batch.Origin{candidates})
	s.encodedCalls.Store(key, encoded)
	runtime.AddCleanup(&candidates[0], s.encodedCalls.Delete, any(key))
	return encoded
}

// sourceFile is a file of a source.
type sourceFile struct {
	source int
	file   string
}

type originEncoder struct {
	server      *server
	data        []byte
	files       [][2]any // the name or number of the source, and the name as bytes, since it needn't be UTF-8
	fileNumbers map[sourceFile]int
	calls       [][]byte
	callNumbers map[*batch.Origin]int // by the first candidate
}

func (e *originEncoder) addRow(origins []batch.Origin) {
	e.data = encode(e.data, int64(len(origins)))
	var last *batch.Origin // most neighbours have the same file
	file := 0
	for i := range origins {
		o := &origins[i]
		if o.Candidates != nil {
			e.data = encode(e.data, -1, int64(e.callNumber(o.Candidates)))
			continue
		}
		if last == nil || o.File != last.File || o.Source != last.Source {
			file = e.fileNumber(o)
			last = o
		}
		e.data = encode(e.data, int64(file), int64(o.Row))
	}
}

func (e *originEncoder) fileNumber(o *batch.Origin) int {
	key := sourceFile{o.Source, o.File}
	if number, ok := e.fileNumbers[key]; ok {
		return number
	}
	var source any = o.Source
	if o.SourceName != "" {
		source = o.SourceName
	}
	e.fileNumbers[key] = len(e.files)
	e.files = append(e.files, [2]any{source, []byte(o.File)})
	return len(e.files) - 1
}

func (e *originEncoder) callNumber(candidates []batch.Origin) int {
	if number, ok := e.callNumbers[&candidates[0]]; ok {
		return number
	}
	e.callNumbers[&candidates[0]] = len(e.calls)
	e.calls = append(e.calls, e.server.encodeCall(candidates))
	return len(e.calls) - 1
}
