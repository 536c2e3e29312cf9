package feed

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"runtime"
	"weak"

	"github.com/shardfeed/shardfeed/batch"
)

// originBytes is the space reserved in each buffer for the origins (file and row) of a batch's samples. A batch that
// needs more is moved to a larger buffer. Unused pages consume no memory.
const originBytes = 256 << 10

// lookUpOrigins handles Call.Origins. It returns the file and row that each sample came from, encoded by
// appendOrigins.
func (s *server) lookUpOrigins(ctx context.Context, samples []int) ([]byte, error) {
	ctx, stop := s.jobs.Watch(ctx)
	defer stop()
	origins, err := s.pipeline.Origins(ctx, samples)
	if err != nil {
		return nil, s.classifyReadError(ctx, err)
	}
	return s.appendOrigins(nil, origins), nil
}

// appendOrigins appends to dst the origin (file and row number) of every document in rows, in the format that
// python/shardfeed/_batches/origins.py reads. If a stream's transform did not report which input row produced a
// document, the origin is instead a candidate list, which contains all input rows of that transform call. The format
// is as follows, with int64 integers:
//
//	the number of rows, and the number of candidate lists
//	for each row: its document count, and a pair of integers per document
//	for each candidate list: its size in bytes, and the list, encoded in this format as a single row
//	a JSON list with the source dataset and the name of each file
//
// A document's pair is either (file index, row number) or (-1, candidate list index).
func (s *server) appendOrigins(dst []byte, rows [][]batch.Origin) []byte {
	e := originEncoder{server: s, data: appendInt64s(dst, int64(len(rows)), 0), fileIndices: map[sourceFile]int{}, listIndices: map[*batch.Origin]int{}}
	for _, row := range rows {
		e.addRow(row)
	}
	binary.NativeEndian.PutUint64(e.data[len(dst)+8:], uint64(len(e.candidateLists)))
	for _, call := range e.candidateLists {
		e.data = append(appendInt64s(e.data, int64(len(call))), call...)
	}
	files, _ := json.Marshal(e.files) // marshaling numbers, strings and bytes cannot fail
	return append(e.data, files...)
}

// encodeCandidates encodes the origins of the input rows of one transform call. Many batches may contain output from
// the same call, so the result is cached until candidates is garbage collected.
func (s *server) encodeCandidates(candidates []batch.Origin) []byte {
	key := weak.Make(&candidates[0])
	if encoded, ok := s.candidateCache.Load(key); ok {
		return encoded.([]byte)
	}
	encoded := s.appendOrigins(make([]byte, 0, 16*len(candidates)+512), [][]batch.Origin{candidates})
	s.candidateCache.Store(key, encoded)
	runtime.AddCleanup(&candidates[0], s.candidateCache.Delete, any(key))
	return encoded
}

// sourceFile identifies a file by the index of its source dataset and its name.
type sourceFile struct {
	source int
	file   string
}

type originEncoder struct {
	server         *server
	data           []byte
	files          [][2]any // (source name or index, file name) pairs; file names are bytes, as they may not be UTF-8
	fileIndices    map[sourceFile]int
	candidateLists [][]byte
	listIndices    map[*batch.Origin]int // indices into candidateLists, keyed by the address of the first candidate
}

func (e *originEncoder) addRow(origins []batch.Origin) {
	e.data = appendInt64s(e.data, int64(len(origins)))
	var last *batch.Origin // saves map lookups, since consecutive origins usually share a file
	file := 0
	for i := range origins {
		o := &origins[i]
		if o.Candidates != nil {
			e.data = appendInt64s(e.data, -1, int64(e.candidateListIndex(o.Candidates)))
			continue
		}
		if last == nil || o.File != last.File || o.Source != last.Source {
			file = e.fileIndex(o)
			last = o
		}
		e.data = appendInt64s(e.data, int64(file), int64(o.Row))
	}
}

func (e *originEncoder) fileIndex(o *batch.Origin) int {
	key := sourceFile{o.Source, o.File}
	if number, ok := e.fileIndices[key]; ok {
		return number
	}
	var source any = o.Source
	if o.SourceName != "" {
		source = o.SourceName
	}
	e.fileIndices[key] = len(e.files)
	e.files = append(e.files, [2]any{source, []byte(o.File)})
	return len(e.files) - 1
}

func (e *originEncoder) candidateListIndex(candidates []batch.Origin) int {
	if number, ok := e.listIndices[&candidates[0]]; ok {
		return number
	}
	e.listIndices[&candidates[0]] = len(e.candidateLists)
	e.candidateLists = append(e.candidateLists, e.server.encodeCandidates(candidates))
	return len(e.candidateLists) - 1
}
