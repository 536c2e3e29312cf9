package ipcfile

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file moves class names that are too large for a schema to a class file (see package classfile), and back.

// classLabelPrefix begins every ClassLabel feature that shardfeed encodes. It cannot occur within a JSON string, whose
// quotes are escaped.
const classLabelPrefix = `{"_type":"ClassLabel"`

// classReferencePrefix begins a feature that refers to a line of the class file. Other programs see plain integers.
const classReferencePrefix = `{"_type":"Value","dtype":"int64","shardfeed_classes":`

// extractClasses replaces each ClassLabel in the features text with a reference, and returns the class file.
func extractClasses(text []byte) (rest, classFile []byte, err error) {
	var lines [][]byte
	for {
		begin := bytes.Index(text, []byte(classLabelPrefix))
		if begin < 0 {
			return append(rest, text...), classfile.Merge(lines...), nil
		}
		var line json.RawMessage
		if err := json.NewDecoder(bytes.NewReader(text[begin:])).Decode(&line); err != nil {
			return nil, nil, err
		}
		rest = append(append(rest, text[:begin]...), classReferencePrefix+`"`+classfile.Digest(line)+`"}`...)
		text, lines = text[begin+len(line):], append(lines, append(line, '\n'))
	}
}

// lastClasses holds the features of the class file that was read last, by digest. All shards of a table refer to them.
var lastClasses struct {
	sync.Mutex
	byDigest map[string]feature
}

// LoadClasses reads the class file next to shard, if f's schema refers to one. Without this call, such columns have no
// class names.
func (f *File) LoadClasses(ctx context.Context, shard source.File) error {
	var digests []string
	err := Guard(func() error {
		for _, reference := range bytes.Split(f.features.text, []byte(classReferencePrefix+`"`))[1:] {
			digest, _, _ := bytes.Cut(reference, []byte(`"`))
			digests = append(digests, string(digest))
		}
		return nil
	})
	if digests == nil || err != nil {
		return err
	}
	unusable := func(problem string) error {
		return fault.MarkUnreadable(fmt.Errorf("the class names are stored in the hidden file %s next to this shard, which %s; "+
			"copy the whole directory again, including its hidden files", classfile.Name, problem))
	}
	file, err := source.Sibling(ctx, shard, classfile.Name) // also if the names are known, so that an index records the file
	if errors.Is(err, fs.ErrNotExist) {
		return unusable("is missing")
	} else if err != nil {
		return err
	}
	lastClasses.Lock()
	defer lastClasses.Unlock()
	hasAll := func() bool {
		return !slices.ContainsFunc(digests, func(digest string) bool { return lastClasses.byDigest[digest].text == nil })
	}
	if !hasAll() {
		if lastClasses.byDigest, err = readClassFile(ctx, file); err != nil {
			return err
		} else if !hasAll() {
			return unusable("is corrupt or belongs to other shards")
		}
	}
	f.features.classes = lastClasses.byDigest
	return nil
}

// readClassFile returns the valid features in a class file, by digest.
func readClassFile(ctx context.Context, file source.File) (map[string]feature, error) {
	r, err := source.OpenSequential(ctx, file)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	content, err := io.ReadAll(io.LimitReader(r, classfile.MaxSize))
	if err != nil {
		return nil, err
	}
	return parseClassFile(content), nil
}

func parseClassFile(content []byte) map[string]feature {
	byDigest := map[string]feature{}
	for line := range bytes.Lines(content) {
		f := feature{text: bytes.TrimSpace(line)}
		if json.Unmarshal(f.text, &f) == nil {
			byDigest[classfile.Digest(f.text)] = f
		}
	}
	return byDigest
}

// ClassFile returns the class file that must accompany the files that are written with o, or nil if they need none.
func (o Options) ClassFile() ([]byte, error) {
	if o.Typed != nil {
		return o.Typed.ClassFile, nil
	}
	_, classFile, err := huggingFaceMetadata(o)
	return classFile, err
}
