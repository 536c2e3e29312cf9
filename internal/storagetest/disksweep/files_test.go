package disksweep

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"image"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/parquet-go/parquet-go"
)

// This file makes the input files of the workloads. It ignores the errors of writing to memory.

// files maps paths below the directory data to contents.
type files map[string]string

func merge(all ...files) files {
	merged := files{}
	for _, each := range all {
		maps.Copy(merged, each)
	}
	return merged
}

// fixtures returns the test data of the formats that match the patterns, under their base names.
func fixtures(t *testing.T, patterns ...string) files {
	found := files{}
	for _, pattern := range patterns {
		names, _ := filepath.Glob("../../storage/format/testdata/" + pattern)
		if len(names) == 0 {
			t.Fatalf("no test data matches %s", pattern)
		}
		for _, name := range names {
			contents, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			found[filepath.Base(name)] = string(contents)
		}
	}
	return found
}

func pngFile(shade uint8) string {
	var file bytes.Buffer
	picture := image.NewGray(image.Rect(0, 0, 8, 8))
	picture.Pix[0] = shade
	png.Encode(&file, picture)
	return file.String()
}

func parquetFile(id int64) string {
	var file bytes.Buffer
	parquet.Write(&file, []struct{ ID int64 }{{id}})
	return file.String()
}

func gzipFile(text string) string {
	var file bytes.Buffer
	w := gzip.NewWriter(&file)
	w.Write([]byte(text))
	w.Close()
	return file.String()
}

func utf16File(text string) string {
	file, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
	return string(file)
}

func zipFile(members files) string {
	var file bytes.Buffer
	w := zip.NewWriter(&file)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		member, _ := w.Create(name)
		member.Write([]byte(members[name]))
	}
	w.Close()
	return file.String()
}

func tarFile(keys ...string) string {
	var file bytes.Buffer
	w := tar.NewWriter(&file)
	for _, key := range keys {
		w.WriteHeader(&tar.Header{Name: key + ".cls", Size: int64(len(key))})
		w.Write([]byte(key))
	}
	w.Close()
	return file.String()
}

// numberedLines formats the numbers from first to end-1, each with a hash that does not compress.
func numberedLines(format string, first, end int) string {
	var text strings.Builder
	for i := first; i < end; i++ {
		fmt.Fprintf(&text, format+"\n", i, fmt.Sprintf("x%.16x", sha256.Sum256(fmt.Append(nil, i))))
	}
	return text.String()
}

// deltaTable returns a Delta table in which the file old.parquet has been replaced. dir is the files' partition.
func deltaTable(dir string) files {
	add := func(name string) string {
		return fmt.Sprintf(`{"add":{"path":"%s%s","size":%d,"partitionValues":{},"dataChange":true}}`+"\n", dir, name, len(parquetFile(1)))
	}
	return files{
		dir + "old.parquet": parquetFile(1), dir + "new.parquet": parquetFile(2),
		"_delta_log/00000000000000000000.json": `{"protocol":{"minReaderVersion":1,"minWriterVersion":2}}` + "\n" + add("old.parquet"),
		"_delta_log/00000000000000000001.json": `{"remove":{"path":"` + dir + `old.parquet","dataChange":true}}` + "\n" + add("new.parquet"),
	}
}

// hashFiles lists the files that match the patterns, each with a hash of its contents.
func (m *machine) hashFiles(patterns string) string {
	var list strings.Builder
	for pattern := range strings.FieldsSeq(patterns) {
		names, _ := filepath.Glob(filepath.Join(m.root, pattern))
		for _, name := range names {
			if contents, err := os.ReadFile(name); err == nil {
				fmt.Fprintf(&list, "%s=%.4x ", strings.TrimPrefix(name, m.root+"/"), sha256.Sum256(contents))
			}
		}
	}
	return list.String()
}

var measurement = regexp.MustCompile(`(?m)^time=\S+|^\d{4}/\d\d/\d\d \S+|\b\d[\d.,]* ?(m?s|µs|[kMG]i?B/s|\w+/s)\b`)

// withoutTimes removes what differs between equal runs from their messages.
func withoutTimes(messages string) string { return measurement.ReplaceAllString(messages, "") }
